"""`serve` refuses a configuration file that would exhaust the memory."""

from tests.cli.command import run_cli


def test_oversized_config_is_rejected():
    result = run_cli("serve", "--config", "/dev/zero")
    assert result.returncode == 64
    assert "the limit is 16 MiB" in result.stderr
