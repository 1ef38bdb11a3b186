"""The Python thread that handles a host's events. For the thread that runs Python state machines, see `_machines`.

The host never calls into Python, so this thread fetches the events. It exits soon after the host stops, and holds no
reference to the engine. Exceptions from callbacks are logged and dropped.
"""

import itertools
import logging
lazy from collections.abc import Callable, Mapping, Sequence

from tenure._process import exit_hooks
from tenure._process.clock import monotonic_ns
from tenure._process.fork_gate import get_logger
from tenure._process.mutex import new_mutex
from tenure._process.restarts import Supervisor
from tenure.engine._notices.memory_limit import MemoryMonitor
from tenure.engine._runtime.leadership_watch import LeadershipWatch
from tenure.engine._runtime.outcome import (
    Code,
    command_raised,
    describe_failed_file,
    directory_removed,
    failure_name,
    leader_lacks_writes,
    log_too_new_error,
    state_diverged,
)
from tenure.engine.protocol import Notice, State
lazy from tenure._host.python.group_core import GroupCore
lazy from tenure._host.python.host_core import HostCore
lazy from tenure.engine._runtime.lifecycle import Lifecycle
lazy from tenure.errors import MemberFailed

logger = get_logger("tenure.engine")

# The event kinds match `_host/state/member_state.pxd`, and the roles match `_raft/types.pxd`.
EVENT_ROLE, EVENT_LEADER_LOST, EVENT_FAILED, EVENT_STALLED, EVENT_MEMBERS, EVENT_MEMBERSHIP_STATUS = 1, 2, 3, 4, 5, 6
EVENT_SLOW_DISK, EVENT_HUNG_APPLY, EVENT_SILENT_PEER, EVENT_BACKLOG, EVENT_NO_DESCRIPTOR = 7, 8, 9, 10, 11
STALL_CAUSES = {
    EVENT_STALLED: "the disk is not responding (or this process was paused)",
    EVENT_NO_DESCRIPTOR: "the log is stalled because too many files are open (raise the limit with ulimit -n)",
}
ROLES = (State.FOLLOWER, State.PRE_CANDIDATE, State.CANDIDATE, State.LEADER)

IDLE_POLL_NS = 500_000_000  # how often an idle thread checks whether to exit
CLOSING_POLL_NS = 10_000_000


# Failures whose log message needs details.
FAILURE_ERROR_BUILDERS: Mapping[int, Callable[[Mapping[str, int]], MemberFailed]] = {
    Code.LEADER_LACKS: leader_lacks_writes,
    Code.DIVERGED: state_diverged,
    Code.RAISED: command_raised,
    Code.NEWER: log_too_new_error,
    Code.STORAGE_REMOVED: directory_removed,
}


def slice_end_ns(lifecycle: Lifecycle) -> int:
    """Return the deadline for a thread's next wait on the host."""
    return monotonic_ns() + (CLOSING_POLL_NS if lifecycle.closing.is_set() else IDLE_POLL_NS)


def hang_notices(member: int, index: int) -> tuple[Notice, ...]:
    """Return a notice that `apply` is stuck at `index`, or no notice if `index` is 0."""
    message = (
        f"member {member} cannot apply commands, since its state machine has been busy with the command at index "
        f"{index} for longer than apply_limit_s; if it is the leader, it tries to transfer leadership. Restart the "
        "member if the call is blocked, or raise the limit if commands normally take this long"
    )
    return (Notice("hung_apply", (member,), message),) if index else ()


class Leadership:
    """Logs one member's events, and runs the registered callbacks in order when the member loses leadership.

    Attributes:
        watch: reports both gains and losses of leadership.
    """

    def __init__(
        self,
        core: GroupCore,
        lifecycle: Lifecycle,
        follow: Callable[[int, int], None] = lambda kind, code: None,
        *,
        group: int = 0,
    ) -> None:
        """`follow` is a callback that receives each event's kind and code on the events thread."""
        self._core = core
        self._lifecycle = lifecycle
        self._follow = follow
        self._lock = new_mutex()
        self._callbacks: dict[int, Callable[[], None]] = {}
        self._callback_ids = itertools.count()
        self._led_term = 0  # the current term while this member is the leader, otherwise 0
        self.watch = LeadershipWatch()
        self._hung_index = 0
        self._seen = (State.FOLLOWER, 0, 0)
        self._group = group
        self._group_suffix = f" of group {group}" if group else ""  # messages omit the group number for group 0

    def register(self, fn: Callable[[], None]) -> Callable[[], None]:
        """Call `fn` after each loss of leadership. Returns an idempotent function that unregisters it."""
        callback_id = next(self._callback_ids)
        with self._lock:
            self._callbacks[callback_id] = fn

        def deregister() -> None:
            with self._lock:
                self._callbacks.pop(callback_id, None)

        return deregister

    def handle(self, kind: int, role: int, term: int, leader: int, code: int) -> None:
        """Handle one event for this group."""
        member = self._core.member_id
        if kind == EVENT_ROLE:
            self._on_role_changed(ROLES[role], term, leader)
        elif kind == EVENT_LEADER_LOST:
            self._led_term = self._led_term or term
            self.lose()
        elif kind == EVENT_FAILED:
            self._on_failed(code)
            self.lose()
        elif kind in STALL_CAUSES:
            logger.error(
                "member %d%s: %s%s",
                member,
                self._group_suffix,
                STALL_CAUSES[kind],
                ", so this member stepped down as leader" if code else "",
                extra={"event": "stalled", "member": member, "term": term, "group": self._group},
            )
        elif kind == EVENT_SLOW_DISK:
            logger.warning(
                "member %d%s: writes are being delayed by this member's disk, which is slower than the others': "
                "leadership is being handed over",
                member,
                self._group_suffix,
                extra={"event": "slow_disk", "member": member, "term": term, "group": self._group},
            )
        elif kind == EVENT_BACKLOG:
            logger.warning(
                "member %d%s: its messages took too long to reach a majority, so leadership was given up; if members "
                "were paused or suspended, there is nothing to do; otherwise check the bandwidth between the members, "
                "and the size of the writes",
                member,
                self._group_suffix,
                extra={"event": "backlog", "member": member, "term": term, "group": self._group},
            )
        elif kind == EVENT_HUNG_APPLY:
            self._on_hang_changed()
        elif kind == EVENT_SILENT_PEER:
            logger.warning(
                "member %d: nothing has arrived from member %d for six seconds, so this member is reconnecting; if "
                "that member is running, check the network and any proxy between them",
                member,
                leader,  # for this event, `leader` holds the peer's id
                extra={"event": "silent_peer", "member": member, "peer": leader},
            )
        self._follow(kind, code)

    def _on_hang_changed(self) -> None:
        member, index = self._core.member_id, self._core.gauges()["hung_index"]
        before, self._hung_index = self._hung_index, index
        if index and index != before:
            extra = {"event": "hung_apply", "member": member, "index": index}
            logger.error("%s", hang_notices(member, index)[0].message, extra=extra)
        elif not index:
            extra = {"event": "apply_returned", "member": member}
            logger.warning("member %d: the apply call that exceeded apply_limit_s has returned", member, extra=extra)

    def _on_failed(self, code: int) -> None:
        failure = failure_name(code)
        if failure is None:
            return
        member = self._core.member_id
        details = describe_failed_file(self._core.failed_file())
        if explain := FAILURE_ERROR_BUILDERS.get(code):
            details = f" ({explain(self._core.gauges())})"
        logger.error(
            "member %d%s has failed: %s%s",
            member,
            self._group_suffix,
            failure,
            details,
            extra={"event": "failed", "member": member, "cause": failure, "group": self._group},
        )

    def _on_role_changed(self, state: State, term: int, leader: int) -> None:
        if self._led_term and (state is not State.LEADER or term != self._led_term):
            self.lose()
        if state is State.LEADER:
            self._led_term = term
            self.watch.update(True)
        if (state, term, leader) == self._seen:
            return
        self._seen = (state, term, leader)
        member = self._core.member_id
        extra = {"event": "role", "member": member, "state": str(state), "term": term, "leader": leader}
        logger.log(
            logging.DEBUG if self._group else logging.INFO,  # avoid flooding the log if there are hundreds of groups
            "member %d%s is %s in term %d, leader %s",
            member,
            self._group_suffix,
            state,
            term,
            leader or "unknown",
            extra=extra | {"group": self._group},
        )

    def lose(self) -> None:
        """Run the leadership loss callbacks, if this member was the leader."""
        if not self._led_term:
            return
        term, self._led_term = self._led_term, 0
        member = self._core.member_id
        logger.log(
            logging.INFO if self._lifecycle.closing.is_set() or self._group else logging.WARNING,
            "member %d%s is no longer the leader (term %d)",
            member,
            self._group_suffix,
            term,
            extra={"event": "leader_lost", "member": member, "term": term, "group": self._group},
        )
        with self._lock:
            callback_ids = list(self._callbacks)
        for callback_id in callback_ids:
            with self._lock:
                fn = self._callbacks.get(callback_id)  # an earlier callback may have unregistered it
            if fn is None:
                continue
            try:
                fn()
            except Exception:
                logger.exception("a leadership loss callback raised an exception")
        self.watch.update(False)


class EventPump(Leadership):
    """Reads a host's events and dispatches them by group. Also serves as the first group's handler."""

    def __init__(
        self,
        core: HostCore,
        lifecycle: Lifecycle,
        follow: Callable[[int, int], None] = lambda kind, code: None,
        *,
        other_groups: Sequence[Leadership] = (),
        explain: Callable[[bool], None] = lambda has_leader: None,
        check: Callable[[], None] = lambda: None,
    ) -> None:
        """Create the pump. `other_groups` lists the handlers for all groups but the first, in order.

        After half a second without events, the pump calls `check()` and `explain(has_leader)`.
        """
        super().__init__(core, lifecycle, follow)
        self._host = core
        self._groups = (self, *other_groups)
        self._memory_monitor = MemoryMonitor(core.member_id, report_spare=core.report_spare_memory)
        self._explain = explain
        self._check = check

    def run(self) -> None:
        """Dispatch events until the host stops."""
        lifecycle = self._lifecycle
        supervisor = Supervisor(
            "handling the member's events", is_over=lambda: lifecycle.stopped, report=lifecycle.report_restart
        )
        supervisor.run(self._run_rounds)
        for handler in self._groups:  # a forced stop sends no event for the loss of leadership
            handler.lose()

    def _run_rounds(self) -> None:
        is_last_round = False
        while not is_last_round:
            is_last_round = self._lifecycle.stopped  # read before draining, so that no queued event is missed
            self._run_round(is_last_round=is_last_round)

    def _run_round(self, *, is_last_round: bool) -> None:
        while (event := self._host.next_event(0 if is_last_round else slice_end_ns(self._lifecycle))) is not None:
            *fields, group = event
            try:
                self._groups[group].handle(*fields)
            except Exception:
                logger.exception("an event could not be handled")
        self._memory_monitor.check()
        self._check()
        exit_hooks.watch_sigterm()
        if not self._lifecycle.closing.is_set():
            self._explain(self._seen[2] != 0)
