"""The exporter's TLS certificate, which is reloaded when its files change."""

from __future__ import annotations

import getpass
import ssl
import stat
import warnings
from collections.abc import Callable
from pathlib import Path


class Certificates:
    """Provides a TLS server context for the current certificate, key and client CA files.

    If the key is encrypted, the constructor prompts for the passphrase. Reloading reuses that passphrase and
    never prompts, because a prompt would block the server.

    Args:
        certificate: Path to the certificate chain.
        key: Path to the private key.
        client_ca: Path to the CA certificates. If given, clients must present a certificate.
        warn: Called with a message if the files have changed but cannot be loaded.

    Raises:
        OSError: If a file cannot be loaded.
    """

    def __init__(
        self, certificate: str, key: str, client_ca: str | None, warn: Callable[[str], None]
    ) -> None:
        self._certificate = certificate
        self._key = key
        self._client_ca = client_ca
        self._warn = warn
        self._last_warning = ""
        self._passphrase: str | None = None
        self._loaded_versions = self._file_versions()
        self._context = self._load(self._prompt_for_passphrase)

    def context(self) -> ssl.SSLContext:
        """Return an SSL context, reloading the certificate files if they have changed.

        If the files cannot be loaded, return the previous context.
        """
        try:
            versions = self._file_versions()
            if versions != self._loaded_versions:
                self._context = self._load(self._stored_passphrase)
                self._loaded_versions = versions
        except OSError as error:
            warning = f"cannot reload {self._certificate}: {error}; still using the previous certificate"
            if warning != self._last_warning:
                self._warn(warning)
            self._last_warning = warning
        else:
            self._last_warning = ""
        return self._context

    def _file_versions(self) -> list[tuple[int, ...]] | None:
        """Return a value that changes whenever a file is modified or replaced.

        Pipes and devices can only be read once. If any of the files is a pipe or a device, the result is
        always None, which prevents a reload.
        """
        versions: list[tuple[int, ...]] = []
        for path in (self._certificate, self._key, self._client_ca):
            if path is None:
                continue
            info = Path(path).stat()
            if not stat.S_ISREG(info.st_mode):
                return None
            versions.append((info.st_dev, info.st_ino, info.st_size, info.st_mtime_ns, info.st_ctime_ns))
        return versions

    def _load(self, get_passphrase: Callable[[], str]) -> ssl.SSLContext:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(self._certificate, self._key, get_passphrase)
        if self._client_ca is not None:
            context.load_verify_locations(self._client_ca)
            context.verify_mode = ssl.CERT_REQUIRED
        return context

    def _prompt_for_passphrase(self) -> str:
        with warnings.catch_warnings():
            # Like OpenSSL, fall back to stdin if there is no terminal.
            warnings.simplefilter("ignore", getpass.GetPassWarning)
            try:
                self._passphrase = getpass.getpass("Enter PEM pass phrase:")
            except EOFError:
                raise OSError("the key is encrypted, but no passphrase was entered") from None
        return self._passphrase

    def _stored_passphrase(self) -> str:
        if self._passphrase is None:
            raise OSError("the new key is encrypted (restart the exporter to enter its passphrase)")
        return self._passphrase
