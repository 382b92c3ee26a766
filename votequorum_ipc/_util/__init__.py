"""Private helpers that several packages share. They import nothing else from `votequorum_ipc`."""
