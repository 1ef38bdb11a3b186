"""Lets processes report problems through the Raft group, for display in status output and metrics.

A problem is stored as a *notice*: a lock that no client waits for, with the message attached. Because a notice is
not a key, it can be written even if the store is full, and it expires once the reporting processes have exited. The
holder id is derived from the lock's name, so all processes with the same problem share one notice.

Notices are sent from the background thread.
"""

import asyncio
import collections
import contextlib
import logging
import math
from functools import partial
from typing import Any, Literal, NamedTuple, get_args
from weakref import WeakKeyDictionary
lazy from collections.abc import Awaitable, Callable

from tenure._api.codec import locks
from tenure._api.holders import MAX_NOTE_BYTES, Held, held_from, holders_command, notice_request, own_note
from tenure._process import exit_hooks
from tenure._process.background import background
from tenure._process.clock import monotonic_s
from tenure._process.fork_gate import get_logger
from tenure._process.forks import PerProcess
from tenure._process.restarts import RECENT_S, Supervisor
from tenure.errors import TenureError
lazy from tenure._api.backend import Backend

logger = get_logger("tenure.background")

type Kind = Literal[
    "setting_invalid",
    "settings_stale",
    "schedule_blocked",
    "job_overdue",
    "runs_missed",
    "lock_lost",
    "lock_waits_for_itself",
    "limits_uncounted",
    "task_failed",
]
type Name = tuple[Backend, Kind, bytes]

KINDS: tuple[Kind, ...] = get_args(Kind.__value__)
PREFIX = b"\0problem:"
LASTING_TTL_S = 30.0  # the TTL of a notice that is renewed
TRANSIENT_TTL_S = 60.0  # the TTL of a notice that is not renewed
RENEW_INTERVAL_S = 10.0
MAX_NOTICES = 100  # per process
MAX_SUBJECT_BYTES = 900
REMOVED_PLACEHOLDER = ""  # the placeholder message of a notice that is being removed

restarts_logged_at: WeakKeyDictionary[Backend, dict[str, float]] = WeakKeyDictionary()


class Problem(NamedTuple):
    """One problem that a process has reported, decoded from its notice.

    Attributes:
        kind: what is wrong.
        subject: the key of a setting, the prefix of a settings object, the name of a schedule or a lock, or the
            purpose of a task.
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


def list_problems(backend: Backend, timeout_s: float | None = None) -> list[Problem]:
    """Return the problems currently reported by any process that uses the group."""
    reply = backend.query(holders_command(PREFIX, PREFIX[:-1] + b";"), timeout_s)
    return [problem for element in reply if (problem := parse_problem(held_from(element))) is not None]


def parse_problem(held: Held) -> Problem | None:
    """Decode a held lock as a `Problem`. Returns None unless the lock is a notice of a known kind."""
    kind, _, subject = held.name.removeprefix(PREFIX).partition(b":")
    if not held.name.startswith(PREFIX) or (name := kind.decode(errors="replace")) not in KINDS:
        return None
    return Problem(name, subject, held.remark, held.host, held.pid, held.age_s)


def report(backend: Backend, kind: Kind, subject: bytes, message: str, *, lasting: bool) -> None:
    """Publish a notice in the background. Thread-safe.

    A `lasting` notice stays until `resolve` is called. Any other notice expires after a minute.
    """
    background().post(
        lambda: notice_publisher().show((backend, kind, subject[:MAX_SUBJECT_BYTES]), message, lasting=lasting)
    )


def resolve(backend: Backend, kind: Kind, subject: bytes) -> None:
    """Remove a lasting notice that this process has reported. Thread-safe."""
    background().post(lambda: notice_publisher().remove((backend, kind, subject[:MAX_SUBJECT_BYTES])))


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
        background().post(notice_publisher().log_in_background, record)
    else:
        notice_publisher().log_in_background(record)


async def supervise(backend: Backend, purpose: str, work: Callable[[], Awaitable[object]]) -> None:
    """Await `work()` on the background thread, and restart it after any exception until the store is closed."""
    show = partial(report_restart, backend, purpose)
    log_once = partial(log_restart_once, backend)
    await Supervisor(purpose, is_over=backend.is_closed, report=show, log=log_once).run_async(work)


def log_restart_once(backend: Backend, message: str, error: Exception) -> None:
    """Log a message at most once a minute for each store, since a shortage fails one task for each held lock."""
    logged_at = restarts_logged_at.setdefault(backend, {})
    if (now := monotonic_s()) > logged_at.get(message, -math.inf) + RECENT_S:
        log_restart(message, error)
        logged_at[message] = now


def report_restart(backend: Backend, purpose: str, message: str) -> None:
    """Publish a `Supervisor`'s notice."""
    report(backend, "task_failed", purpose.encode(), message, lasting=False)


def log_restart(message: str, error: Exception) -> None:
    """Log a `Supervisor`'s message from the background thread."""
    log(logger, logging.ERROR, "%s", message, exc_info=error)


class NoticePublisher:
    """Publishes and renews the notices of one process, and queues the background thread's log records.

    Only the background thread calls the methods, except for `write_log_records`.
    """

    def __init__(self) -> None:
        self._notices: dict[Name, tuple[str, asyncio.Task[None]]] = {}
        self._log_records: collections.deque[Callable[[], None]] = collections.deque()
        self._log_task: asyncio.Task[None] | None = None

    def show(self, name: Name, message: str, *, lasting: bool) -> None:
        """Publish a notice or replace its message.

        A non-`lasting` notice is sent at most once every `RENEW_INTERVAL_S`.
        """
        if name in self._notices:
            if (shown := self._notices[name][0]) == message or (shown != REMOVED_PLACEHOLDER and not lasting):
                return
        elif len(self._notices) >= MAX_NOTICES:
            return
        self._replace(name, message, partial(self._publish_notice, name, message, lasting=lasting))

    def remove(self, name: Name) -> None:
        if name in self._notices:
            self._replace(name, REMOVED_PLACEHOLDER, partial(self._send, name, locks.RELEASE))

    def _replace(self, name: Name, message: str, work: Callable[[], Awaitable[None]]) -> None:
        if name in self._notices:
            self._notices[name][1].cancel()
        supervisor = Supervisor("reporting a problem", is_over=name[0].is_closed, log=log_restart)
        entry = self._notices[name] = (message, background().spawn(supervisor.run_async(work)))
        entry[1].add_done_callback(lambda _: self._notices.get(name) is entry and self._notices.pop(name))

    async def _publish_notice(self, name: Name, message: str, *, lasting: bool) -> None:
        note = (own_note() + b"\n" + message.encode(errors="replace"))[:MAX_NOTE_BYTES]
        await self._send(name, locks.RELEASE)  # release first, because a renewal would keep the old note
        while not name[0].is_closed():
            await self._send(name, locks.ACQUIRE, LASTING_TTL_S if lasting else TRANSIENT_TTL_S, note)
            await asyncio.sleep(RENEW_INTERVAL_S)
            if not lasting:
                return

    async def _send(self, name: Name, kind: int, ttl_s: float = 0, note: bytes = b"") -> None:
        lock = b"%b%b:%b" % (PREFIX, name[1].encode(), name[2])
        with contextlib.suppress(TenureError):  # best effort: the problem is also logged
            await name[0].send_async(notice_request(kind, lock, ttl_s, note), None)

    def log_in_background(self, record: Callable[[], None]) -> None:
        self._log_records.append(record)
        if self._log_task is None or self._log_task.done():
            self._log_task = background().spawn(self._write_in_background())

    async def _write_in_background(self) -> None:
        while self._log_records:
            try:
                await background().hosted("tenure-log", self.write_log_records)
            except RuntimeError:  # no thread can be started
                self.write_log_records()

    def write_log_records(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                self._log_records.popleft()()


notice_publisher = PerProcess(NoticePublisher).get
exit_hooks.release_steps.append(lambda: notice_publisher().write_log_records())
