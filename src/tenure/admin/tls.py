"""HTTPS for the admin endpoint: the server's certificate, and the CA that clients trust."""

import os
import ssl
import threading
from pathlib import Path
lazy from collections.abc import Callable

from tenure.errors import CredentialsError
lazy from tenure.config import Config

__all__ = ["ServerCertificate", "client_tls"]


class ServerCertificate:
    """A certificate and its key, reloaded when their files change. Thread-safe."""

    def __init__(self, certificate: str, key: str) -> None:
        """Load the certificate and its key.

        Args:
            certificate: the path of the certificate chain, in PEM format.
            key: the path of its private key, in PEM format and without a password.

        Raises:
            CredentialsError: a file is unreadable or invalid.
        """
        self._files = [str(Path(name).absolute()) for name in (certificate, key)]  # the working directory may change
        self._lock = threading.Lock()
        self._stamps = self._file_stamps()
        self._context = self._read(certificate, key)

    def _file_stamps(self) -> list[tuple[int, int]]:
        try:
            return [(stat.st_mtime_ns, stat.st_ino) for stat in map(os.stat, self._files)]
        except OSError:  # one of the files is being replaced
            return []

    def _read(self, certificate: str, key: str) -> ssl.SSLContext:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        load(certificate, lambda: context.load_cert_chain(certificate, key, password=""))
        return context

    def context(self) -> ssl.SSLContext:
        """Return the TLS context for a new connection, reloading the files if they have changed.

        If the new files are invalid, the previous certificate stays in use.
        """
        with self._lock:
            stamps = self._file_stamps()
            if stamps != self._stamps:
                try:
                    self._context = self._read(*self._files)
                    self._stamps = stamps
                except CredentialsError:  # the engine reads the same files and logs the error
                    pass
            return self._context

    def lasting_context(self) -> ssl.SSLContext:
        """Return a long-lived TLS context that picks up a renewed certificate for each new connection."""

        def renew(connection: ssl.SSLObject, name: str | None, context: ssl.SSLContext) -> None:
            connection.context = self.context()

        context = self._read(*self._files)
        context.sni_callback = renew
        return context


def load_certificate(config: Config) -> ServerCertificate | None:
    """Load the configured certificate. Returns None if the member uses plain HTTP."""
    if config.certificate_file is None or config.key_file is None:
        return None
    return ServerCertificate(config.certificate_file, config.key_file)


def client_tls(authority: str | os.PathLike[str]) -> ssl.SSLContext:
    """Return a client-side TLS context that trusts only one certificate authority.

    Args:
        authority: the path of the authority's certificate, in PEM format.

    Raises:
        CredentialsError: the file cannot be used.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    load(str(authority), lambda: context.load_verify_locations(str(authority)))
    return context


def load(path: str, read: Callable[[], None]) -> None:
    """Call `read`, converting TLS and I/O errors to a `CredentialsError` that includes `path`."""
    try:
        read()
    except ssl.SSLError as error:
        raise CredentialsError(f"{path} cannot be used: {error.reason or error}", path=path) from error
    except OSError as error:
        raise CredentialsError(f"cannot read {path}: {error.strerror or error}", path=path) from error
