"""Takes snapshots of a Python state machine, at the host's request and when the member closes.

Before the host writes a replicated object's snapshot, we check that the snapshot loads. The check runs on a separate
thread while commands continue to be applied. The host does not request another snapshot until the check is done.
"""

import time
from typing import NamedTuple
lazy from collections.abc import Callable

from tenure._process.backoff import Backoff
from tenure._process.fork_gate import get_logger
from tenure._process.restarts import Supervisor
from tenure.config import UsualValue
from tenure.engine._machines.object_machine import ObjectMachine
from tenure.engine._machines.rollbacks import summarize_error
from tenure.engine._machines.time_shares import OutOfTime
from tenure.engine._runtime.greenlets import new_thread
from tenure.engine.protocol import Notice
lazy from tenure._host.python.machine_edge import MachineEdge
lazy from tenure.config import Config
lazy from tenure.machine import CheckedMachine

logger = get_logger("tenure.engine")

SNAPSHOT_PAUSE_FACTOR = 5  # the minimum delay between snapshots, as a multiple of the CPU time that the last one took
FIRST_RETRY_S, MAX_RETRY_S = 2.0, 3600.0
SERIALIZE_TIME_FRACTION = 0.75  # the fraction of the remaining shutdown time for serialising; the rest is for writing


class SnapshotFailure(NamedTuple):
    """A failed snapshot. `is_lasting` means that the state itself is the cause, so retrying will not help."""

    last_index: int
    message: str
    is_lasting: bool


class SnapshotTaker:
    """Takes regular snapshots on the apply thread, and the closing snapshot on the shutdown thread.

    Any thread may read the attributes.

    Attributes:
        failure: why the last snapshot failed, or None. Each failure is a new object.
        cost_s: the CPU time of the last snapshot, including the test load.
    """

    def __init__(self, edge: MachineEdge, machine: CheckedMachine, config: Config, *, member: int) -> None:
        self._edge = edge
        self._machine = machine
        self._config = config
        self._member = member
        self._dump_s = 0.0
        self._backoff = Backoff(FIRST_RETRY_S, MAX_RETRY_S)
        self.failure: SnapshotFailure | None = None
        self.cost_s = 0.0

    def take(self, index: int, after_pickling: Callable[[float], None]) -> None:
        """Snapshot the state at `index`, and pass it to the host.

        For a replicated object, `after_pickling` is given the processor time so far, before the test load competes
        with it.
        """
        machine, began_s = self._machine.machine, time.thread_time()
        check: Callable[[], None] | None = None
        try:
            if isinstance(machine, ObjectMachine):
                pieces, check = machine.snapshot_to_check()
            else:
                pieces = self._machine.snapshot()
        except BaseException as error:  # noqa: BLE001 - not fatal, since the log still has every command
            self.cost_s = time.thread_time() - began_s
            self._edge.dumped(index, None)
            self._record_failure(index, "written", error)
            return
        self._edge.dumped(index, pieces, check is not None)
        self._dump_s = time.thread_time() - began_s
        if check is None:
            self.failure = None
            return
        after_pickling(self._dump_s)
        try:
            new_thread("tenure-snapshot-check", lambda: self._check(index, check)).start()
        except RuntimeError:  # out of threads
            self._check(index, check)

    def _check(self, index: int, check: Callable[[], None]) -> None:
        began_s = time.thread_time()
        try:
            try:
                check()
            finally:
                self.cost_s = self._dump_s + time.thread_time() - began_s
        except BaseException as error:  # noqa: BLE001 - the host must get an answer
            self._record_failure(index, "loaded", error)
            return
        self.failure = None
        self._backoff.reset()
        is_spaced = isinstance(self._config.snapshot_every, UsualValue)
        self._report_check(index, True, round(SNAPSHOT_PAUSE_FACTOR * self.cost_s * 1e9) if is_spaced else 0)

    def _report_check(self, index: int, is_sound: bool, rest_ns: int) -> None:
        """Keep trying if memory is short, because the host takes no further snapshot until it has this answer."""
        Supervisor("reporting the check of a snapshot").run(lambda: self._edge.checked(index, is_sound, rest_ns))

    def _record_failure(self, index: int, step: str, error: BaseException) -> None:
        machine, name = self._machine.machine, self._machine.name
        remedy = "fix its snapshot method"
        if is_object := isinstance(machine, ObjectMachine):
            name = type(machine.owner).__name__
            remedy = "use a command to remove the value that pickle cannot handle, or define __reduce__ on its class"
            rest_s = max(self._backoff.next_s(), SNAPSHOT_PAUSE_FACTOR * self.cost_s)
            self._report_check(index, False, round(rest_s * 1e9))
        message = (
            f"member {self._member}: could not take a snapshot of {name}, because its state cannot be {step} "
            f"({summarize_error(error)}). No command is lost, but the log will keep growing: {remedy}"
        )
        extra = {"event": "snapshot_failed", "member": self._member, "index": index}
        logger.error("%s", message, exc_info=error, extra=extra)
        self.failure = SnapshotFailure(index, message, is_object)

    def notices(self) -> tuple[Notice, ...]:
        """Return a notice if the last snapshot failed."""
        failure = self.failure
        return () if failure is None else (Notice("snapshot_failed", (self._member,), failure.message),)

    def take_at_close(
        self,
        store: Callable[[list[bytes], Callable[[], None]], None],
        left_s: Callable[[], float],
        *,
        code_has_changed: bool,
    ) -> None:
        """Pass a snapshot of a replicated object to `store`, if one can be taken in the time that is left.

        `code_has_changed` means that this process replayed calls that originally ran under different code. If their
        results changed, the state is wrong. In that case we do not save it, so the previous code can still rebuild it
        from the log. If the code is unchanged, we save the state regardless, since replaying again would not help.
        """
        machine = self._machine.machine
        if not isinstance(machine, ObjectMachine):
            return
        reserve_s = (1 - SERIALIZE_TIME_FRACTION) * left_s()

        def check_time(needed_s: float = 0.0) -> None:
            if left_s() <= reserve_s + needed_s:
                raise OutOfTime

        try:
            if code_has_changed and any(notice.code == "answers_differ" for notice in machine.notices()):
                why = (
                    "the current code returned different results for earlier calls; call take_snapshot() to accept "
                    "such a state"
                )
            else:
                check_time(self._dump_s)
                if (pieces := machine.closing_snapshot(check_time)) is not None:
                    store(pieces, lambda: check_time(-reserve_s))
                    return
                why = "the snapshot would not preserve a class attribute or global"
        except OutOfTime:
            why = "it would exceed the close timeout, which is shutdown_timeout_s by default"
        except Exception as error:  # noqa: BLE001 - not fatal, since the log still has every command
            why = summarize_error(error)
        logger.warning(
            "member %d is closing without a snapshot (%s), so its next start will replay the calls since the last "
            "snapshot",
            self._member,
            why,
            extra={"event": "closed_without_snapshot", "member": self._member},
        )
