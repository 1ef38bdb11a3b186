"""A member's part in a comparison: it computes the digests of its state at the index that the leader has named."""

import secrets
from typing import NamedTuple
lazy from collections.abc import Callable

from tenure._process.clock import monotonic_s
from tenure._process.fork_gate import get_logger
from tenure.engine._machines.messages import Report
from tenure.engine._machines.rollbacks import summarize_error
from tenure.engine._machines.time_shares import OutOfTime, TimeShare
from tenure.engine.protocol import Notice
lazy from tenure.engine._machines.guarded_machine import GuardedMachine
lazy from tenure.engine._machines.messages import Check, Digests, Layouts, Peers
lazy from tenure.engine._machines.object_machine import ObjectMachine
lazy from tenure.engine._machines.time_shares import TimeLimit

logger = get_logger("tenure.engine")

OVERRUNS_OF_LARGE_STATE = 2  # a single overrun may be due to a busy machine


class Sent(NamedTuple):
    """A report, and the leader and index that it was for."""

    leader: int
    at_index: int
    report: Report


class Reporter:
    """Answers checks on the apply thread. Any thread may read `notices`.

    Attributes:
        awaited: the leader and the check whose index this member has not reached yet.
        sent: the last report. It is forgotten once the state has been replaced.
        checked_index: the index of the last digests, or 0 if the state has been replaced since.
        adopted: the index and the donor's lineage, if the state was adopted.
        lineage: see `Report`.
        share: says when this member can afford the next digests.
    """

    def __init__(
        self, machine: ObjectMachine, guard: GuardedMachine, peers: Peers, new_limit: Callable[[], TimeLimit]
    ) -> None:
        self._machine, self._guard, self._peers, self._new_limit = machine, guard, peers, new_limit
        self.awaited: tuple[int, Check] | None = None
        self.forget()
        self.share = TimeShare()
        self.notices: tuple[Notice, ...] = ()

    def on_check(self, leader: int, check: Check) -> None:
        """Note a check for `answer`, or repeat the report that the leader has missed."""
        if self.sent is not None and (self.sent.leader, self.sent.report.number) == (leader, check.number):
            self._peers.send(leader, self.sent.report)
        else:
            self.awaited = (leader, check)

    def forget(self) -> None:
        """Call when the state is replaced, since earlier reports say nothing about the new one."""
        self.sent: Sent | None = None
        self.checked_index, self.adopted, self.lineage = 0, (0, 0), secrets.randbits(64)

    def answer(self, index: int) -> bool:
        """Answer the awaited check if the state has reached its index. Returns whether it has."""
        if self.awaited is None or index < self.awaited[1].at_index:
            return False
        (leader, check), self.awaited = self.awaited, None
        self._peers.send(leader, self.report(leader, check, index))
        return True

    def report(self, leader: int, check: Check, index: int) -> Report:
        """Build the report for a check. The state is at `index`."""
        is_resting = self.share.failures and monotonic_s() < self.share.due_s and not check.is_unlimited
        can_compare = index == check.at_index and check.code == self._peers.code and not is_resting
        digests, layouts = self._digests(is_unlimited=check.is_unlimited) if can_compare else (None, {})
        if digests is not None:
            self.checked_index = index
        adopted_lineage = self.adopted[1] if self.adopted[0] == index else 0
        report = Report(check.number, self._peers.code, digests, layouts, self.lineage, adopted_lineage)
        self.sent = Sent(leader, check.at_index, report)
        return report

    def _digests(self, *, is_unlimited: bool) -> tuple[Digests | None, Layouts]:
        limit = self._new_limit()
        check_time = (lambda: None) if is_unlimited else limit.check
        try:
            with self.share.spending():
                result = self._guard.inspect(lambda: self._machine.digests(check_time))
        except OutOfTime:
            self._note_overrun()
        except BaseException as error:  # noqa: BLE001 - whatever the user's classes raise
            self._note_failure(error)
        else:
            if limit.was_overlooked:
                self._note_overrun()
            else:
                self.share.succeeded()
                self.notices = ()
            return result
        return None, {}

    def _note_overrun(self) -> None:
        self.share.failed()
        if self.share.failures >= OVERRUNS_OF_LARGE_STATE:
            member = self._peers.own_id
            message = (
                f"member {member}: {type(self._machine.owner).__name__} is too large to be compared between calls, so "
                "busy members compare it only when the leader takes a snapshot. To compare it more often, give the "
                "class a quick state_hash method"
            )
            self.notices = (Notice("compared_at_snapshots", (member,), message),)

    def _note_failure(self, error: BaseException) -> None:
        self.share.failed()
        member = self._peers.own_id
        message = (
            f"member {member}: {type(self._machine.owner).__name__} is not compared with the other members, because "
            f"its digest has failed ({summarize_error(error)}). Check that pickle can store every value in the state, "
            "and that state_hash works, if the class has one"
        )
        if not any(notice.code == "not_compared" for notice in self.notices):
            logger.error("%s", message, exc_info=error, extra={"event": "not_compared", "member": member})
        self.notices = (Notice("not_compared", (member,), message),)
