"""The rendezvous directory and arguments for processes that share a PostgreSQL store."""

import hashlib
import os
import stat
import tempfile
from pathlib import Path
from typing import Any, NamedTuple
lazy from collections.abc import Mapping

from tenure._postgresql.address import FILE_PARAMETERS, Address
from tenure._postgresql.instance import Terms
from tenure._shared.directory import SharedDirectory
from tenure.config import refuse
from tenure.errors import StorageError

# Renamed to end in `_password`, because the values of such arguments are hidden in messages.
SECRET_ARGUMENT_NAMES = {"password": "postgresql_password", "sslpassword": "key_password"}
FILE_VARIABLES = {"PGSERVICEFILE", "PGSYSCONFDIR", *(f"PG{name.upper()}" for name in FILE_PARAMETERS)}
CONNECT_FUNCTION_ERROR = (
    "a function cannot be passed to the process that holds the shared copy of the store: pass a URL, or open without "
    "shared=True"
)


def absolute_libpq_path(path: str) -> str:
    """Make a libpq path absolute, leaving its special values unchanged."""
    if path in {"", "system"} or path.startswith("/"):
        return path
    return os.path.abspath(path)  # noqa: PTH100 - do not resolve symlinks: certificate renewal repoints them


class CopyArguments(NamedTuple):
    """The PostgreSQL counterpart of `MemberArguments`."""

    terms: Terms
    timeout_s: float

    def plain(self) -> dict[str, Any]:
        """Convert the arguments to plain data that another process can use, whatever its working directory."""
        address, prefixes, pause_s, may_create, _, max_bytes = self.terms  # each process polls for itself
        if address.parameters is None:
            raise refuse("shared", CONNECT_FUNCTION_ERROR)
        parameters = dict(address.parameters)
        parameters |= {name: absolute_libpq_path(parameters[name]) for name in FILE_PARAMETERS if name in parameters}
        if address.password_file is None and "service" not in parameters and "PGSERVICE" not in os.environ:
            parameters.setdefault("password", os.environ.get("PGPASSWORD", ""))  # the holder's value may be outdated
        secrets = {ours: parameters.pop(theirs, "") for theirs, ours in SECRET_ARGUMENT_NAMES.items()}
        settings = {"name": address.name, "read_mostly": list(prefixes), "failover_pause_s": pause_s}
        if address.password_file is not None:
            settings["postgresql_password_file"] = address.password_file
        if not may_create:
            settings["create"] = False
        if max_bytes is not None:
            settings["max_memory_bytes"] = max_bytes
        return {"postgresql": parameters, **secrets, **settings, "timeout_s": self.timeout_s}

    @classmethod
    def from_plain(cls, given: Mapping[str, Any]) -> CopyArguments:
        """Rebuild the arguments from the result of `plain`."""
        parameters = given["postgresql"] | {
            theirs: given[ours] for theirs, ours in SECRET_ARGUMENT_NAMES.items() if given[ours]
        }
        address = Address(parameters, given["name"], given.get("postgresql_password_file"))
        terms = Terms(address, tuple(given["read_mostly"]), given["failover_pause_s"], given.get("create", True))
        return cls(terms._replace(max_memory_bytes=given.get("max_memory_bytes")), given["timeout_s"])

    def digest(self) -> str:
        """Hash the arguments that must match to share a copy. Passwords are omitted, since `ps` shows the hash."""
        given = self.plain()
        variables = sorted(
            (name, absolute_libpq_path(value) if name in FILE_VARIABLES else value)
            for name, value in os.environ.items()
            if name.startswith("PG") and name != "PGPASSWORD"
        )
        text = ascii((sorted(given["postgresql"].items()), variables, given["name"], given["read_mostly"]))
        # The old version `01a181e4` ignores these two arguments. Hashing them keeps us from attaching to that version.
        text += "".join(ascii(given[name]) for name in ("postgresql_password_file", "create") if name in given)
        return hashlib.sha256(text.encode()).hexdigest()[:32]


class RendezvousDirectory(SharedDirectory):
    """A directory that only the current user can access."""

    def __init__(self, digest: str) -> None:
        self._digest = digest
        super().__init__(private_folder() / digest)

    def reopened(self) -> RendezvousDirectory:
        """Look up the directory again, since a worker may run as a different user than its parent."""
        return RendezvousDirectory(self._digest)

    def has_data(self) -> bool:
        """Always True, because the data is in the database and not in this directory."""
        return True


def private_folder() -> Path:
    remedy = "set TMPDIR to a writable directory, or open without shared=True"
    try:
        folder = Path(tempfile.gettempdir(), f"tenure-{os.geteuid()}")
        folder.mkdir(0o700, exist_ok=True)
        status = folder.lstat()
    except OSError as error:
        raise StorageError(
            f"cannot create a directory for the shared store's socket ({error}): {remedy}", errno=error.errno
        ) from error
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.geteuid() or status.st_mode & 0o077:
        raise StorageError(
            f"{folder} must be a directory that is owned by the current user and inaccessible to others: remove it, "
            f"or {remedy}",
            path=str(folder),
        )
    return folder
