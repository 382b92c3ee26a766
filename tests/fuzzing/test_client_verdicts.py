"""`check_client` fails for each problem that it promises to notice. The clients are shell commands."""

import pytest

from votequorum_ipc.fuzzing import ProgramFailed, check_client
from votequorum_ipc.strategies import ServerScript


def check(shell, address, **options):
    check_client(["sh", "-c", shell], ServerScript(), address=address, **options)


@pytest.mark.parametrize(("status", "options"), [(2, {}), (0, {"exit_codes": [1]}), (1, {"exit_codes": [0]})])
def test_unlisted_status_fails(unused_address, status, options):
    with pytest.raises(ProgramFailed, match=f"exited with status {status}"):
        check(f"exit {status}", unused_address, **options)


@pytest.mark.parametrize("descriptor", [1, 2], ids=["stdout", "stderr"])
@pytest.mark.parametrize(
    ("line", "tool"),
    [
        ("==7==ERROR: AddressSanitizer: heap-buffer-overflow", "Address"),
        ("==7==ERROR: LeakSanitizer: detected memory leaks", "Leak"),
        ("==7==ERROR: MemorySanitizer: SEGV", "Memory"),
        ("WARNING: ThreadSanitizer: data race (pid=7)", "Thread"),
        ("<unknown>: runtime error: division by zero", "UndefinedBehavior"),
        ("(client+0x1f): runtime error: division by zero", "UndefinedBehavior"),
    ],
)
def test_report_fails_despite_status_0(unused_address, descriptor, line, tool):
    with pytest.raises(ProgramFailed, match=f"had an error that {tool}Sanitizer reported"):
        check(f"echo '{line}' >&{descriptor}", unused_address)
