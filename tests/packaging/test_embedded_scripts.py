"""Check the syntax of the shell scripts that only `make deb` and `make compat` run."""

import subprocess

import pytest

from tools.compat import chroot, machine, package

SCRIPTS = {
    "enter chroot": chroot._ENTER,
    "guest init": machine._INIT,
    "initramfs": machine._INITRAMFS,
    "package smoke test": package._SMOKE_TEST,
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_script_is_valid_shell(name):
    result = subprocess.run(["sh", "-n"], input=SCRIPTS[name], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stderr) == (0, "")
