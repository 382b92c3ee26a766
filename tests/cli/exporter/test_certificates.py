"""`Certificates` reloads only changed files, and prompts for a passphrase only at startup."""

import getpass
import shutil
import ssl
import subprocess

import pytest

from votequorum_ipc.cli.exporter.certificates import Certificates

pytestmark = pytest.mark.skipif(shutil.which("openssl") is None, reason="openssl is not installed")


@pytest.fixture
def renew(tmp_path):
    def renew(passphrase):
        encryption = ["-passout", f"pass:{passphrase}"] if passphrase else ["-nodes"]
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-keyout", "key"]
        command = ["openssl", "req", "-x509", "-subj", "/CN=localhost", "-out", "cert", *key, *encryption]
        subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
        return str(tmp_path / "cert"), str(tmp_path / "key")

    return renew


@pytest.fixture
def prompts(monkeypatch):
    prompts = []

    def enter_passphrase(prompt):
        prompts.append(prompt)
        return "example"

    monkeypatch.setattr(getpass, "getpass", enter_passphrase)
    return prompts


def test_reloading_certificate_does_not_prompt_again(renew, prompts):
    warnings = []
    certificates = Certificates(*renew("example"), None, warnings.append)
    first = certificates.context()
    assert certificates.context() is first
    renew("example")
    assert certificates.context() is not first
    assert (len(prompts), warnings) == (1, [])


@pytest.mark.parametrize("passphrase", ["example", None])
def test_old_cert_is_kept_if_decryption_fails(renew, prompts, passphrase):
    """A renewed key that cannot be decrypted causes one warning and no prompt."""
    warnings = []
    certificates = Certificates(*renew(passphrase), None, warnings.append)
    first = certificates.context()
    prompts.clear()
    renew("different")
    assert certificates.context() is certificates.context() is first
    assert prompts == []
    [warning] = warnings
    assert warning.endswith("still using the previous certificate")


def test_client_ca_is_reloaded(renew, tmp_path):
    certificate, key = renew(None)
    client_ca = tmp_path / "ca"
    shutil.copy(certificate, client_ca)
    certificates = Certificates(certificate, key, str(client_ca), print)
    first = certificates.context()
    client_ca.write_text(client_ca.read_text() + "\n")
    second = certificates.context()
    assert second is not first
    assert second.verify_mode == ssl.CERT_REQUIRED
    assert certificates.context() is second
