"""Lets processes report problems through the Raft group, for display in status output and metrics.

A problem is stored as a *notice*: a lock that no client waits for, with the message attached. Because a notice is
not a key, it can be written even if the store is full, and it expires once the reporting processes have exited. The
holder id is derived from the lock's name, so all processes with the same problem share one notice.

Notices are sent from the background thread.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, TypeAlias, get_args

from tenure._api.codec import locks
from tenure._api.holders import MAX_NOTE, Held, held_from, holders_command, notice_request, own_note
from tenure._process import ending
from tenure._process.background import background
from tenure._process.forks import PerProcess
from tenure.errors import TenureError

if TYPE_CHECKING:
    import logging
    from collections.abc import Callable

    from tenure._api.backend import Backend

__all__ = ["KINDS", "PREFIX", "Kind", "Problem", "listed", "log", "problem_of", "report", "resolve"]

Kind: TypeAlias = Literal[
    "setting_invalid",
    "settings_stale",
    "schedule_blocked",
    "job_overdue",
    "runs_missed",
    "lock_lost",
    "lock_waits_for_itself",
    "limits_uncounted",
]
Name: TypeAlias = "tuple[Backend, Kind, bytes]"

KINDS: tuple[Kind, ...] = get_args(Kind)
PREFIX = b"\0problem:"
LASTING_S = 30.0  # the TTL of a notice that is renewed
TRANSIENT_S = 60.0  # the TTL of a notice that is not renewed
RENEWAL_S = 10.0
MAX_NOTICES = 100  # per process
MAX_SUBJECT = 900
REMOVED = ""  # the placeholder message of a notice that is being removed


class Problem(NamedTuple):
    """One problem that a process has reported, decoded from its notice.

    Attributes:
        kind: what is wrong.
        subject: the key of a setting, the prefix of a settings object, or the name of a schedule or a lock.
        message: the cause and the remedy. It never quotes a value from the store.
        host: the host name of the process that last reported the problem.
        pid: the id of that process.
        age_s: seconds since that report.
    """

    kind: Kind
    subject: bytes
    message: str
    host: str | None
    pid: int | None
    age_s: float


def listed(backend: Backend, timeout_s: float | None = None) -> list[Problem]:
    """Return the problems currently reported by any process that uses the group."""
    reply = backend.query(holders_command(PREFIX, PREFIX[:-1] + b";"), timeout_s)
    return [problem for element in reply if (problem := problem_of(held_from(element))) is not None]


def problem_of(held: Held) -> Problem | None:
    """Decode a held lock as a `Problem`. Returns None unless the lock is a notice of a known kind."""
    kind, _, subject = held.name.removeprefix(PREFIX).partition(b":")
    if not held.name.startswith(PREFIX) or (name := kind.decode(errors="replace")) not in KINDS:
        return None
    return Problem(name, subject, held.remark, held.host, held.pid, held.age_s)


def report(backend: Backend, kind: Kind, subject: bytes, message: str, *, lasting: bool) -> None:
    """Publish a notice in the background. Thread-safe.

    A `lasting` notice stays until `resolve` is called. Any other notice expires after a minute.
    """
    background().post(lambda: board().show((backend, kind, subject[:MAX_SUBJECT]), message, lasting=lasting))


def resolve(backend: Backend, kind: Kind, subject: bytes) -> None:
    """Remove a lasting notice that this process has reported. Thread-safe."""
    background().post(lambda: board().remove((backend, kind, subject[:MAX_SUBJECT])))


def log(logger: logging.Logger, level: int, message: str, *arguments: object, **options: Any) -> None:
    """Log a message from any thread.

    Log handlers are the application's code and may block, so the background thread passes its records to another
    thread.
    """
    record = partial(logger.log, level, message, *arguments, **options)
    if not background().is_current_thread():
        record()
    elif asyncio._get_running_loop() is None:
        # Called from a finalizer while another thread is temporarily acting as the background thread.
        background().post(board().log_aside, record)
    else:
        board().log_aside(record)


class Board:
    """Publishes and renews the notices of one process, and queues the background thread's log records.

    Only the background thread calls the methods, except for `write_records`.
    """

    def __init__(self) -> None:
        self._notices: dict[Name, tuple[str, asyncio.Task[None]]] = {}
        self._records: collections.deque[Callable[[], None]] = collections.deque()
        self._writing: asyncio.Task[None] | None = None

    def show(self, name: Name, message: str, *, lasting: bool) -> None:
        """Publish a notice or replace its message. A non-`lasting` notice is sent at most once every `RENEWAL_S`."""
        if name in self._notices:
            if (shown := self._notices[name][0]) == message or (shown != REMOVED and not lasting):
                return
        elif len(self._notices) >= MAX_NOTICES:
            return
        self._replace(name, message, self._post(name, message, lasting=lasting))

    def remove(self, name: Name) -> None:
        if name in self._notices:
            self._replace(name, REMOVED, self._send(name, locks.GIVE_BACK))

    def _replace(self, name: Name, message: str, work: Any) -> None:
        if name in self._notices:
            self._notices[name][1].cancel()
        entry = self._notices[name] = (message, background().spawn(work))
        entry[1].add_done_callback(lambda _: self._notices.get(name) is entry and self._notices.pop(name))

    async def _post(self, name: Name, message: str, *, lasting: bool) -> None:
        note = (own_note() + b"\n" + message.encode(errors="replace"))[:MAX_NOTE]
        await self._send(name, locks.GIVE_BACK)  # release first, because a renewal would keep the old note
        while not name[0].is_closed():
            await self._send(name, locks.TAKE, LASTING_S if lasting else TRANSIENT_S, note)
            await asyncio.sleep(RENEWAL_S)
            if not lasting:
                return

    async def _send(self, name: Name, kind: int, ttl_s: float = 0, note: bytes = b"") -> None:
        lock = b"%b%b:%b" % (PREFIX, name[1].encode(), name[2])
        with contextlib.suppress(TenureError):  # best effort: the problem is also logged
            await name[0].send_async(notice_request(kind, lock, ttl_s, note), None)

    def log_aside(self, record: Callable[[], None]) -> None:
        self._records.append(record)
        if self._writing is None or self._writing.done():
            self._writing = background().spawn(self._write_aside())

    async def _write_aside(self) -> None:
        while self._records:
            try:
                await background().hosted("tenure-log", self.write_records)
            except RuntimeError:  # no thread can be started
                self.write_records()

    def write_records(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                self._records.popleft()()


board = PerProcess(Board).get
ending.giving_back.append(lambda: board().write_records())
