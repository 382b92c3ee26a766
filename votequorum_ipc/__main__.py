"""Entry point for `python -m votequorum_ipc`."""

from .cli import main

main()
