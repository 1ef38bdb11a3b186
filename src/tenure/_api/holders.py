"""Lists held locks and identifies the processes that hold them.

Each holder attaches a *note* to its lock. The note's first line is `pid@host`, and any further text is the *remark*.
Processes also use locks to report problems to operators. Such a lock is called a *notice*: nothing waits for it, and it
exists only so that its name and note appear in the list.
"""

import hashlib
import os
import socket
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from tenure._api.codec import locks
from tenure._process.forks import PerProcess

MAX_NOTE_BYTES = 1000


@dataclass(frozen=True, slots=True)
class LockOwner:
    """The process that holds a lock.

    `host`, `pid` and `since` are None if the holder or leader runs an old version of tenure (`3757888` or earlier).

    Attributes:
        token: the holder's fencing token.
        host: the name of the holder's machine.
        pid: the holder's process id on that machine.
        since: when the lock was acquired, according to the calling process's clock.
    """

    token: int
    host: str | None
    pid: int | None
    since: datetime | None


class Held(NamedTuple):
    """A held lock, as listed by `TENURE.HOLDERS`. The holder's note consists of `first_line` and `remark`."""

    name: bytes
    token: int
    left_s: float
    age_s: float
    host: str | None
    pid: int | None
    remark: str
    first_line: bytes = b""

    @property
    def is_revoked(self) -> bool:
        """Whether the lock has been revoked, in which case its holder can no longer renew it."""
        return self.remark.rpartition("\n")[2] == "revoked"

    @property
    def is_detached(self) -> bool:
        """Whether the process in the note has passed the lock on with a ticket."""
        return "detached" in self.remark.split("\n")


def holders_command(first: bytes = b"", end: bytes = b"") -> list[bytes]:
    """Build the query that lists the held locks with first <= name < end. An empty `end` means no upper bound."""
    return [b"TENURE.HOLDERS", first, end]


def notice_request(kind: int, name: bytes, ttl_s: float = 0, note: bytes = b"", value: bytes | None = None) -> bytes:
    """Build the request that publishes (`locks.ACQUIRE`) or removes (`locks.RELEASE`) a notice.

    The holder id is derived from `name`, so all processes count as the same holder and share one notice.
    """
    holder = int.from_bytes(hashlib.sha256(name).digest()[:8])
    return locks.encode(kind, name, holder, int(ttl_s * 1000), 0, note, value)


def held_from(element: list[Any]) -> Held:
    """Decode one element of the reply to `TENURE.HOLDERS`. The note may be malformed, since any client can write it."""
    name, token, left_ms, age_ms, note = element
    line, _, remark = note.partition(b"\n")
    pid, _, host = line.partition(b"@")
    machine, process = (host.decode(errors="replace"), int(pid)) if pid.isdigit() else (None, None)
    return Held(name, token, left_ms / 1000, age_ms / 1000, machine, process, remark.decode(errors="replace"), line)


def decode_owner(reply: list[Any]) -> LockOwner | None:
    """Decode the reply to `TENURE.HOLDERS` for a single lock. Returns None if the lock is free."""
    return to_lock_owner(held_from(reply[0])) if reply else None


def to_lock_owner(held: Held) -> LockOwner:
    """Convert a `Held` to the public `LockOwner`."""
    since = None if held.pid is None else datetime.now(UTC) - timedelta(seconds=held.age_s)
    return LockOwner(held.token, held.host, held.pid, since)


own_note = PerProcess(lambda: b"%d@%b" % (os.getpid(), socket.gethostname().encode(errors="replace"))).get
