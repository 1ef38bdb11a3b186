"""Replaces a replicated object's state with that of another member, the *donor*.

    download   the member goes on applying calls, but takes no regular snapshot, so that its log connects to the copy
    trial      it has saved its own state in a file, rolls back to the copy, and replays the calls after it
    adopted    the replay has caught up, and a regular snapshot follows, unless the state is provisional

The copy includes every entry that this member had applied when it asked, and the log supplies the rest. So a repair
loses no call. If the copy cannot be loaded, or a later call fails on it, the member returns to its own state.
"""

import dataclasses
lazy from collections.abc import Callable

from tenure._process.clock import monotonic_s
from tenure._process.fork_gate import get_logger
from tenure.engine._directory import differed_states
from tenure.engine._machines.downloads import Download
from tenure.engine._machines.messages import Fetch, Part, Refusal, Wait
from tenure.engine._machines.ranks import STARTED
from tenure.engine._machines.rollbacks import summarize_error
from tenure.engine._machines.time_shares import TimeShare
from tenure.engine.protocol import Notice
lazy from tenure.config import Config
lazy from tenure.engine._machines.checkpoints import Checkpoint
lazy from tenure.engine._machines.code_history import CodeHistory
lazy from tenure.engine._machines.guarded_machine import GuardedMachine
lazy from tenure.engine._machines.messages import Adopt, Peers
lazy from tenure.engine._machines.object_machine import ObjectMachine

logger = get_logger("tenure.engine")

MIN_PART_BYTES, MAX_PART_BYTES = 4096, 256 << 10  # a frame holds twice `max_message_bytes`
CAUSES = (
    "Either a command depends on something outside the state, such as a clock, uuid4 or the order of a set, or a read "
    'or a deployment has changed the state. See "When members differ" in docs/replicated.md'
)


@dataclasses.dataclass
class Repair:
    """A repair in progress.

    Attributes:
        difference: describes what was found.
        results: says whether callers may have seen other results.
        rank, is_provisional: those of the donor's state.
        stuck_index: the index of the command that this member cannot get past, or 0.
        kept_in: the name of the file that has the member's own state, from the trial on.
    """

    download: Download
    difference: str
    results: str
    rank: int = STARTED
    is_provisional: bool = False
    stuck_index: int = 0
    kept_in: str = ""


class Repairs:
    """Repairs this member on the apply thread. Any thread may read `notices`.

    Attributes:
        current: the repair in progress.
        share: spaces the repairs of a state that keeps differing.
        notices: describes the last repair, until the member restarts.
    """

    def __init__(
        self,
        machine: ObjectMachine,
        guard: GuardedMachine,
        peers: Peers,
        history: CodeHistory,
        *,
        directory: str,
        config: Config,
        stop: Callable[[], None],
    ) -> None:
        """`stop` is called if a member that cannot go on with its own state fails to get another."""
        self._machine, self._guard, self._peers, self._stop = machine, guard, peers, stop
        self._history, self._directory, self._sync = history, directory, config.fsync != "never"
        self._part_bytes = min(max(config.max_message_bytes, MIN_PART_BYTES), MAX_PART_BYTES)
        self._name = type(machine.owner).__name__
        self._logged: set[tuple[str, ...]] = set()
        self._has_contradicted = False
        self.current: Repair | None = None
        self.share = TimeShare()
        self.notices: tuple[Notice, ...] = ()

    @property
    def trial(self) -> Checkpoint | None:
        """The copy that the member must roll back to, and has not adopted yet."""
        return self.current.download.copy if self.current is not None and self.current.kept_in else None

    def _download(self, donor: int, min_index: int, checked_index: int) -> Download:
        min_index = max(min_index, self._guard.newest_index)
        fetch = Fetch(self._peers.copy_code, min_index, checked_index, 0, 0, self._part_bytes)
        return Download(self._peers, donor, fetch)

    def on_decision(self, decision: Adopt, checked_index: int) -> None:
        """Begin to fetch the donor's state. If this is not the time, a later round repeats the decision."""
        current = self.current
        if current is not None and (current.stuck_index or current.kept_in or current.download.donor == decision.donor):
            return
        if monotonic_s() < self.share.due_s:
            return
        attributes = " and ".join(f"{self._name}.{name}" for name in decision.names)
        self._has_contradicted |= decision.may_contradict_callers
        results = (
            "Callers may have received results that the adopted state contradicts"
            if self._has_contradicted
            else "Callers received their results from that member, but reads on this one may have seen other values"
        )
        download = self._download(decision.donor, checked_index, checked_index)
        difference = f"{attributes} differed from the other members'"
        self.current = Repair(download, difference, results, decision.rank, decision.is_provisional)

    def on_stuck(self, index: int, command: str) -> None:
        """Begin to fetch the leader's state, which includes the command at `index`."""
        difference = f"{command} raised an exception here, but not on the leader"
        results = "The caller received the leader's result, but reads on this member may have seen other values"
        self.current = Repair(self._download(self._peers.leader, index, 0), difference, results, stuck_index=index)

    def on_answer(self, member: int, answer: Part | Wait | Refusal) -> None:
        """Handle a donor's answer."""
        if self.current is None or (download := self.current.download).donor != member or download.copy:
            return
        match answer:
            case Part():
                download.on_part(answer)
            case Wait():
                download.on_wait()
            case Refusal(reason):
                self.abandon(reason)

    def step(self, *, is_whole: bool) -> bool:
        """Advance the repair. Returns True if a trial begins, so that the member must roll back."""
        if (current := self.current) is None or current.kept_in:
            return False
        download = current.download
        if current.stuck_index and download.copy is None and not 0 < download.donor == self._peers.leader:
            current.download = self._download(
                self._peers.leader, current.stuck_index, 0
            )  # without a leader, this waits
        elif download.has_timed_out:
            self.abandon("it does not answer")
        elif download.copy is None:
            download.step()
        elif is_whole or current.stuck_index:
            return self._keep_own_state(current)
        return False

    def _keep_own_state(self, current: Repair) -> bool:
        try:
            with self.share.spending():
                data = self._guard.inspect(self._machine.pickled_attributes)
                current.kept_in = differed_states.write(self._directory, data, sync=self._sync)
        except BaseException as error:  # noqa: BLE001 - whatever the user's classes raise
            self.abandon(f"this member cannot save its own state first ({summarize_error(error)})")
            return False
        return True

    def finish(self) -> int:
        """End a trial that has succeeded. Returns the lineage of the adopted state."""
        assert self.current is not None
        current, self.current = self.current, None
        self.share.succeeded()
        self._history.rank = current.rank
        self._history.is_provisional |= current.is_provisional
        donor = current.download.donor
        outcome = f"It has adopted the state of member {donor}, and kept its own in its directory, as {current.kept_in}"
        self._report(current, f"{outcome}. {current.results}", kind=current.results)
        return current.download.lineage

    def abandon(self, reason: str) -> None:
        """End the repair without a new state. If there is a `reason`, report it."""
        current, self.current = self.current, None
        if current is None or not (reason or current.stuck_index):
            return
        self.share.failed()
        outcome = f"It could not adopt the state of member {current.download.donor}, because {reason}"
        self._report(current, f"{outcome}. Reads on this member may see other values", kind=reason)
        if current.stuck_index:
            self._stop()

    def cancel(self) -> None:
        """Drop the repair, because the leader has sent a snapshot."""
        self.current = None

    def _report(self, repair: Repair, outcome: str, *, kind: str) -> None:
        member = self._peers.own_id
        message = f"member {member}: {repair.difference}. {outcome}. {CAUSES}"
        self.notices = (Notice("states_differ", (member,), message),)
        if (key := (repair.difference, kind)) not in self._logged:  # a command that uses a clock differs at each call
            self._logged.add(key)
            logger.error("%s", message, extra={"event": "states_differ", "member": member})
