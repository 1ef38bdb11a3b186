"""Records each call of the product, and checks what the manual promises for all calls."""

import asyncio
import errno
from dataclasses import dataclass

from tests.virtual_time.driver.findings import counts, note, unexpected, violation
from tests.virtual_time.driver.world import SECOND, now

from tenure import errors

GRACE_S = 3  # how long a call may outlast its timeout, not counting pauses
ELECTION_S = 2  # a lock with a shorter timeout still waits for an election


class Disconnected(Exception):
    """A Redis connection broke or stayed silent."""


# These can occur without any fault.
CONTENTION_ERRORS = (errors.LockHeld, errors.LockNotHeld, errors.Conflict, errors.Compacted, errors.CommandFailed)
UNAVAILABILITY_ERRORS = (
    errors.Closed,
    errors.MemberFailed,
    errors.NotLeader,
    errors.OutcomeUnknown,
    errors.Overloaded,
    errors.ProposalRefused,
    errors.Timeout,
)
EXPECTED_ERRORS = (*CONTENTION_ERRORS, *UNAVAILABILITY_ERRORS, asyncio.CancelledError, Disconnected)


@dataclass(eq=False)
class Call:
    """A context manager around one call. It swallows the call's exception, and reports it if it is undocumented."""

    machine: object
    name: str  # its first word is the kind of call
    timeout: float
    is_local: bool = True  # false if it goes to a member that may have a fault of its own
    status: str = "unknown"  # as in tenure.sim.history; it stays "unknown" if the process is killed
    value: object = None
    error: BaseException | None = None
    began: int | None = None
    ended: int | None = None
    attempts: int = 0  # of a transaction, which starts again after each conflict

    @property
    def ok(self) -> bool:
        return self.status == "ok"

    @property
    def kind(self) -> str:
        return self.name.split()[0]

    def elapsed_s(self) -> float:
        """Return the call's duration on its machine's clock, without the time in which the machine could not run."""
        excused_ns = self.machine.excused_ns() - self._excused_ns_before
        return (now() - self.began - excused_ns) / SECOND * self.machine.node.clock_rate

    def __enter__(self):
        self._excused_ns_before = self.machine.excused_ns()
        self._strikes_before = self.machine.node.strikes
        self._last_shortage = self.machine.lacked_resources_at
        self.began = now()
        self.machine.calls.add(self)
        return self

    def __exit__(self, kind, error, traceback) -> bool:
        self.ended = now()
        self.error = error
        self.machine.calls.discard(self)
        if error is None:
            self.status = "ok"
            counts["calls that succeeded"] += 1
        else:
            self.status = "fail" if isinstance(error, errors.Refused) else "unknown"
            counts[f"calls that raised {kind.__name__}"] += 1
            self._check_error(error)
        timeout = max(self.timeout, ELECTION_S) if self.kind == "acquire" else self.timeout
        if self.elapsed_s() > timeout + GRACE_S:
            violation("a call outlasts its timeout", self._describe(), subject=self.kind)
        return True

    def _describe(self) -> str:
        return f"{self.name} after {self.elapsed_s():.3f} of {self.timeout} s: {self.error!r:.200}"

    def _check_error(self, error: BaseException) -> None:
        note(self._describe())
        was_struck = self.machine.node.strikes > self._strikes_before
        lacked_memory = isinstance(error, MemoryError) and was_struck
        lacked_descriptor = isinstance(error, OSError) and error.errno == errno.EMFILE and was_struck
        # A call that gets no thread first releases its lock, and the shortage may end meanwhile.
        has_shortage_ended = self.machine.lacked_resources_at != self._last_shortage
        lacked_thread = (has_shortage_ended or was_struck) and "can't start new thread" in str(error)
        # A new group refuses transactions over groups until its leader has heard which builds all voters run.
        lacked_level = isinstance(error, errors.Refused) and error.details.get("reason") == "older_member"
        is_excused = lacked_memory or lacked_descriptor or lacked_thread or lacked_level
        if not isinstance(error, EXPECTED_ERRORS) and not is_excused:
            unexpected(error)
            return
        error.__traceback__ = error.__cause__ = error.__context__ = None  # the frames would keep the engine alive
        was_cut_short = self.attempts > 1 and isinstance(error, errors.OutcomeUnknown)  # in the commit of a retry
        is_contention = isinstance(error, CONTENTION_ERRORS) or "conflicted" in str(error) or was_cut_short
        if (lacked_level or isinstance(error, UNAVAILABILITY_ERRORS)) and not is_contention and self.is_local:
            self.machine.cluster.check_failed_call(self)
