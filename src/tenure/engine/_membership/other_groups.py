"""Waits until a host's other groups have copied a membership change from its first (`_host/peers/group_sync.pyx`).

A removed member may be stopped only then, because the other groups may still need it for a majority.
"""

import contextlib
from typing import Any
lazy from collections.abc import Callable, Sequence

from tenure._process.clock import monotonic_ns
from tenure._process.fork_gate import get_logger
from tenure.engine._runtime.events import ROLES
from tenure.engine.protocol import State
from tenure.errors import TenureError
lazy from tenure._host.python.group_core import GroupCore
lazy from tenure.engine.protocol import Membership

logger = get_logger("tenure.engine")

QUERY_TIMEOUT_NS = 1_000_000_000
# A member that has given up its vote may never hear the end of the change, so it does not wait for its whole timeout.
MAX_LEAVING_WAIT_NS = 5_000_000_000


def format_groups(numbers: Sequence[int]) -> str:
    """Format group numbers as "group 1" or "groups 1 and 2"."""
    *first, last = map(str, numbers)
    return f"groups {', '.join(first)} and {last}" if first else f"group {last}"


def groups_that_need(own: int, others: Sequence[GroupCore]) -> list[int]:
    """Return the numbers of the other groups in which this host still votes or leads."""

    def is_needed(state: dict[str, Any], is_leader: bool) -> bool:
        return is_leader or own in (*state["voters"], *state["outgoing"])

    return select_groups(others, is_needed, first=1)


def wait_for_groups(
    own: int,
    cores: Sequence[GroupCore],
    target: Membership,
    leavers: Sequence[int],
    pause: Callable[[int], None],
    deadline_ns: int,
) -> None:
    """Wait until every group has followed the change to `target`, or else log which have not. The change stands anyway.

    `leavers` are the members that the change has removed. A leader without a vote must also have handed over, because
    until then the remaining voters may not know that they can do without it.
    """
    has_vote = own in target.voters
    if not has_vote:
        limit_ns = monotonic_ns() + MAX_LEAVING_WAIT_NS
        deadline_ns = limit_ns if deadline_ns < 0 else min(deadline_ns, limit_ns)

    def lagging_groups() -> list[int]:
        # The first group may have gone on to a later change, and another group then copies both at once.
        goals = [(target.voters, target.learners)]
        if (latest := cores[0].members(monotonic_ns() + QUERY_TIMEOUT_NS)) and not latest["outgoing"]:
            goals.append(members_of(latest))

        def lags(state: dict[str, Any], is_leader: bool) -> bool:
            return bool(state["outgoing"]) or members_of(state) not in goals or (is_leader and not has_vote)

        handing_over = [] if has_vote else select_groups(cores[:1], lambda _, is_leader: is_leader, first=0)
        return handing_over + select_groups(cores[1:], lags, first=1)

    with contextlib.suppress(TenureError):  # such as `Closed`
        while (lagging := lagging_groups()) and not 0 <= deadline_ns <= monotonic_ns():
            pause(deadline_ns)
        if lagging:
            advice = "".join(f"; keep member {id} running until its log says to stop it" for id in leavers)
            logger.warning(
                "member %d: the membership change is not complete in %s%s",
                own,
                format_groups(lagging),
                advice,
                extra={"event": "groups_lag", "member": own, "groups": lagging},
            )


def members_of(state: dict[str, Any]) -> tuple[tuple[int, ...], tuple[int, ...]]:
    return tuple(state["voters"]), tuple(state["learners"])


def select_groups(cores: Sequence[GroupCore], test: Callable[[dict[str, Any], bool], bool], *, first: int) -> list[int]:
    """Return the numbers of the groups that pass `test(configuration, is_leader)`, or that are too busy to answer.

    `first` is the number of the first of `cores`. A group whose member here has failed is left out, since that member
    will never apply another change.
    """
    selected = []
    for number, core in enumerate(cores, first):
        state, gauges = core.members(monotonic_ns() + QUERY_TIMEOUT_NS), core.gauges()
        if not gauges["failed"] and (state is None or test(state, ROLES[gauges["role"]] is State.LEADER)):
            selected.append(number)
    return selected
