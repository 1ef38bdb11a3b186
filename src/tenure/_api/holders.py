"""Who holds a lock. A holder sends a note with its process id and its machine's name, and the group keeps it."""

from __future__ import annotations

import hashlib
import os
import socket
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from tenure._api.codec import locks
from tenure._process.forks import PerProcess

__all__ = [
    "MAX_NOTE",
    "Held",
    "LockOwner",
    "held_from",
    "holders_command",
    "notice_request",
    "own_note",
    "owner_from",
    "owner_of",
]

MAX_NOTE = 1000


@dataclass(frozen=True, slots=True)
class LockOwner:
    """The process that holds a lock. Only its token is known if it or the leader runs a release up to 3757888.

    Attributes:
        token: its fencing token.
        host: the name of its machine.
        pid: its process id there.
        since: when it got the lock, by the clock of the process that asks.
    """

    token: int
    host: str | None
    pid: int | None
    since: datetime | None


class Held(NamedTuple):
    """An element of the reply to `TENURE.HOLDERS`. `remark` is what the note has after its first line."""

    name: bytes
    token: int
    left_s: float
    age_s: float
    host: str | None
    pid: int | None
    remark: str

    @property
    def is_revoked(self) -> bool:
        """Whether its renewals are refused."""
        return self.remark.rpartition("\n")[2] == "revoked"


def holders_command(first: bytes = b"", end: bytes = b"") -> list[bytes]:
    """The query for the locks with first <= name < end. An empty `end` is no bound."""
    return [b"TENURE.HOLDERS", first, end]


def notice_request(kind: int, name: bytes, ttl_s: float = 0, note: bytes = b"") -> bytes:
    """Build a request for a lock that serves as a notice. All processes share it: its name decides its holder."""
    holder = int.from_bytes(hashlib.sha256(name).digest()[:8])
    return locks.encode(kind, name, holder, int(ttl_s * 1000), 0, note)


def held_from(element: list[Any]) -> Held:
    """Interpret an element of the reply. Any client may have written the note."""
    name, token, left_ms, age_ms, note = element
    line, _, remark = note.partition(b"\n")
    pid, _, host = line.partition(b"@")
    machine, process = (host.decode(errors="replace"), int(pid)) if pid.isdigit() else (None, None)
    return Held(name, token, left_ms / 1000, age_ms / 1000, machine, process, remark.decode(errors="replace"))


def owner_from(reply: list[Any]) -> LockOwner | None:
    """Interpret the reply about one name."""
    return owner_of(held_from(reply[0])) if reply else None


def owner_of(held: Held) -> LockOwner:
    """Return what users see of a holder."""
    since = None if held.pid is None else datetime.now(UTC) - timedelta(seconds=held.age_s)
    return LockOwner(held.token, held.host, held.pid, since)


own_note = PerProcess(lambda: b"%d@%b" % (os.getpid(), socket.gethostname().encode(errors="replace"))).get
