"""Holds back transactions over groups while a backup begins its snapshots, so that it has no half transaction.

A group prepares no transaction while its backup lock is held. Once every group is locked and has no prepared part left,
each transaction has taken effect in all of its groups or in none, and that lasts until the first lock is released or
lost. Reads, and writes within one group, go on. `tests/model/groups` checks these rules.
"""

import contextlib
import secrets
import threading
import time
from concurrent.futures import ThreadPoolExecutor
lazy from collections.abc import Callable, Iterator, Sequence

from tenure._api.codec import locks
from tenure._process.clock import monotonic_s
from tenure._process.threads import daemon_thread
from tenure._wire import two_phase_commit
from tenure.errors import OutcomeUnknown, TenureError, Timeout
lazy from tenure._api.backend import Backend

TTL_S = 3.0  # how long transactions wait after a backup was killed
RENEWAL_INTERVAL_S = 0.5
LOCK_POLL_S, PARTS_POLL_S = 0.2, 0.005
MAX_CONCURRENT = 16
ATTEMPTS = 3
IN_DOUBT_ERROR = (
    "a transaction over several groups is still undecided, so a backup could hold only a part of it: "
    "check with `tenure status` that every group has a leader"
)


class CutMissed(Exception):
    """A snapshot may not be from the time when all groups were locked."""


def with_retries[T](attempt: Callable[[bool], T]) -> T:
    """Call `attempt` until it does not raise `CutMissed`.

    Its argument says whether to keep the locks until the snapshots are on disk. That delays transactions for longer,
    but also works while a member is busy with an earlier snapshot. It is the last resort, because an attempt fails only
    once its snapshots are written, and so the next one usually finds the members idle.
    """
    reason = ""
    for number in range(ATTEMPTS):
        try:
            return attempt(number == ATTEMPTS - 1)
        except CutMissed as error:
            reason = str(error)
    raise Timeout(f"no backup was made in {ATTEMPTS} attempts: {reason}")


@contextlib.contextmanager
def between_transactions(groups: Sequence[Backend], timeout_s: float) -> Iterator[None]:
    """Run a block during which no transaction is half done in `groups`.

    Raises:
        Timeout: a group has no majority, or a transaction stays undecided.
        CutMissed: a lock was lost, so the block's snapshots are of no use.
    """
    with ThreadPoolExecutor(MAX_CONCURRENT, "tenure-backup") as pool:
        lock = BackupLock(groups, pool, timeout_s)
        lock.has_parts()  # if a group is down, fail without holding up the others
        try:
            lock.acquire()
            with lock.renewed():
                deadline = monotonic_s() + timeout_s + TTL_S
                while lock.has_parts():
                    if monotonic_s() > deadline:
                        raise Timeout(IN_DOUBT_ERROR)
                    time.sleep(PARTS_POLL_S)
                yield
        finally:
            was_held = lock.ask_all(locks.RELEASE)
    if not was_held:
        raise CutMissed("a group did not renew the backup's lock in time")


class BackupLock:
    """The backup lock of each group."""

    def __init__(self, groups: Sequence[Backend], pool: ThreadPoolExecutor, timeout_s: float) -> None:
        self._groups, self._pool, self._timeout_s = groups, pool, timeout_s
        self._holder = 0

    def acquire(self) -> None:
        """Take all locks. None is held while waiting for another, so backups cannot deadlock."""
        deadline = monotonic_s() + self._timeout_s + TTL_S  # outlasts the locks of a backup that was killed
        while True:
            self._holder = secrets.randbits(64) | 1
            if self.ask_all(locks.ACQUIRE):
                return
            if monotonic_s() > deadline:
                raise Timeout("the backup did not get its lock in every group: another backup may be running")
            self.ask_all(locks.RELEASE)
            time.sleep(LOCK_POLL_S * secrets.SystemRandom().uniform(1, 2))

    @contextlib.contextmanager
    def renewed(self) -> Iterator[None]:
        """Renew the locks during the block."""
        is_over = threading.Event()

        def renew() -> None:
            while not is_over.wait(RENEWAL_INTERVAL_S):
                self.ask_all(locks.RENEW)

        (thread := daemon_thread("tenure-backup-lock", renew)).start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()

    def ask_all(self, kind: int) -> bool:
        """Send a lock request to every group. Returns whether all answered that the lock was ours."""
        request = locks.encode(kind, two_phase_commit.BACKUP_LOCK, self._holder, int(TTL_S * 1000))

        def ask(group: Backend) -> bool:
            try:
                return bool(locks.decode(group.send(request, TTL_S)))
            except TenureError as error:
                if kind == locks.ACQUIRE and not isinstance(error, Timeout | OutcomeUnknown):
                    raise
                return False

        return all(list(self._pool.map(ask, self._groups)))

    def has_parts(self) -> bool:
        """Whether any group has a prepared part."""

        def ask(group: Backend) -> bool:
            try:
                return bool(two_phase_commit.decode_list(group.send(two_phase_commit.LIST_REQUEST, self._timeout_s)))
            except OutcomeUnknown as error:  # the request changes nothing
                raise Timeout(str(error)) from error

        return any(list(self._pool.map(ask, self._groups)))
