"""What a member proves who it is with: the secret that members share, certificates, and the files they stand in.

A secret file has one secret a line; lines that begin with `#` are remarks. The first secret is shown to other members,
all of them are accepted, so that a new one can take an old one's place while the group runs. What travels is never the
secret: a name and a key are derived from it.

Files are read again when they change (`Credentials.renewed`). What cannot be used then is logged, and what was read
before stays in force.
"""

from __future__ import annotations

import hashlib
import hmac
import logging
import os
import secrets
import stat
from pathlib import Path
from typing import TYPE_CHECKING

from tenure._net.tls import (
    IDENTITY_BYTES,
    MAX_SECRETS,
    SecureContext,
    member_context,
    secret_context,
    server_context,
)
from tenure.engine.certificates import expiry_of
from tenure.errors import CredentialsError

if TYPE_CHECKING:
    from tenure._host.python.host_core import HostCore
    from tenure.config import Config
    from tenure.engine.lifecycle import Lifecycle

__all__ = ["Credentials", "new_secret", "read_private", "read_secrets"]

logger = logging.getLogger("tenure.engine")

SECRET_BYTES = 32
LEAST_CHARACTERS = 32  # nobody who has recorded a handshake may find the secret by trying
MOST_FILE_BYTES = 64 << 10
LOOK_S = 1.0
REMEDY = "make one with `tenure secret`"
BYTE_ORDER_MARK = "\ufeff"  # some editors begin a file with it; it is no part of what the file says


def new_secret() -> str:
    """A new secret, as it stands in a file."""
    return secrets.token_hex(SECRET_BYTES)


def read_private(path: str | os.PathLike[str], field: str) -> str:
    """The text of a file that only its owner, and at most a group of the owner's choice, may read.

    Raises:
        CredentialsError: it cannot be read, or every user may read it.
    """
    return read_marked(path, field).removeprefix(BYTE_ORDER_MARK)


def read_marked(path: str | os.PathLike[str], field: str) -> str:
    """`read_private`, with the byte-order mark where the file has one."""
    try:
        with Path(path).open("rb") as stream:
            mode = os.fstat(stream.fileno()).st_mode
            content = stream.read(MOST_FILE_BYTES + 1)
        text = content.decode()
    except OSError as error:
        raise CredentialsError(f"{field}: cannot read {path}: {error.strerror}", path=str(path), field=field) from error
    except UnicodeDecodeError:
        raise CredentialsError(
            f"{field}: {path} is not UTF-8 text: save it in that encoding", path=str(path), field=field
        ) from None
    if mode & (stat.S_IROTH | stat.S_IWOTH):
        raise CredentialsError(
            f"{field}: everybody on this machine may read {path}: chmod 600 {path}", path=str(path), field=field
        )
    if len(content) > MOST_FILE_BYTES:
        raise CredentialsError(f"{field}: {path} is too large", path=str(path), field=field)
    return text


def text_of(path: str) -> str:
    """The text of a file that OpenSSL has just read; empty where it is gone again."""
    try:
        return Path(path).read_text(encoding="latin-1")
    except OSError:
        return ""


def read_secrets(path: str | os.PathLike[str]) -> list[str]:
    """The secrets in a file, the one to show first.

    Raises:
        CredentialsError: the file cannot be read, every user may read it, or it holds no secret that protects anything.
    """
    text = read_marked(path, "secret_file")
    lines = [line.strip() for line in text.removeprefix(BYTE_ORDER_MARK).splitlines()]
    found = [line for line in lines if line and not line.startswith("#")]
    why = None
    if not found:
        why = f"holds no secret: {REMEDY}"
    elif len(found) > MAX_SECRETS:
        why = f"holds more than {MAX_SECRETS} secrets: remove the old ones"
    elif any(len(one) < LEAST_CHARACTERS for one in found):
        why = f"holds a secret of less than {LEAST_CHARACTERS} characters: {REMEDY}"
    if why is not None:
        raise CredentialsError(f"secret_file: {path} {why}", path=str(path), field="secret_file")
    if text.startswith(BYTE_ORDER_MARK + found[0]) and len(found) < MAX_SECRETS:
        # Earlier versions took the mark for a part of the secret: members of theirs still show it, and want to see it.
        found.append(BYTE_ORDER_MARK + found[0])
    return found


def derived(secret: str) -> tuple[bytes, bytes]:
    """The name of a secret, which tells nothing of it, and the key that members use."""

    def derive(purpose: bytes) -> bytes:
        return hmac.digest(secret.encode(), purpose, hashlib.sha256)

    return derive(b"tenure: name of a members' secret")[:IDENTITY_BYTES], derive(b"tenure: key of a members' secret")


class Credentials:
    """The credentials of one member, as its files have them now. One thread at a time."""

    def __init__(self, config: Config) -> None:
        """Read every file that `config` names.

        Raises:
            CredentialsError: one of them cannot be used; the message names it and says what to do.
            TlsUnavailable: this Python's OpenSSL cannot be reached.
        """
        self._config = config
        self._files = [
            name
            for name in (config.secret_file, config.certificate_file, config.key_file, config.authority_file)
            if name is not None
        ]
        self._stamps = self._look()
        self._trouble = ""
        self._told = False
        self.expiries: dict[str, float] = {}  # of certificates, by file, in seconds of Unix time
        self.members: SecureContext | None = None
        self.clients: SecureContext | None = None
        self._read()

    def _read(self) -> None:
        config = self._config
        certificate, key, authority = config.certificate_file, config.key_file, config.authority_file
        members = clients = None
        if config.secret_file is not None:
            members = secret_context([derived(one) for one in read_secrets(config.secret_file)])
        if certificate is not None and key is not None:
            read_private(key, "key_file")
            clients = server_context(certificate, key)
            if members is None and authority is not None:
                members = member_context(certificate, key, authority)
        self.members, self.clients = members, clients
        found = {path: expiry_of(text_of(path)) for path in (certificate, authority) if path is not None}
        self.expiries = {path: expiry for path, expiry in found.items() if expiry is not None}

    def _look(self) -> list[tuple[int, int, int] | None]:
        found: list[tuple[int, int, int] | None] = []
        for name in self._files:
            try:
                status = os.stat(name)  # noqa: PTH116 - follows the links by which containers exchange files
                found.append((status.st_mtime_ns, status.st_ino, status.st_size))
            except OSError:
                found.append(None)
        return found

    @property
    def can_change(self) -> bool:
        """Whether there are files at all."""
        return bool(self._files)

    def follow(self, core: HostCore, lifecycle: Lifecycle) -> None:
        """Hand on what changes until the engine closes. The body of a thread."""
        due = False
        while not lifecycle.rest(LOOK_S):
            due = self.renewed() or due
            if due:
                due = not core.set_credentials(self.members, self.clients)

    def renewed(self) -> bool:
        """Whether files have changed, and what they hold now can be used. Never raises for what it finds in them."""
        stamps = self._look()
        if stamps == self._stamps:
            return False
        try:
            self._read()
        except CredentialsError as error:
            # Perhaps one of two files is written already: it is trouble if the next look finds the same.
            if str(error) != self._trouble:
                self._trouble, self._told = str(error), False
            elif not self._told:
                self._told = True
                logger.error("%s; what was read before stays in force", error)
            return False
        self._stamps = stamps
        self._trouble = ""
        logger.info("credentials were read again: %s", ", ".join(self._files))
        return True
