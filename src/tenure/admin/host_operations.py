"""Thread-safe operations on all groups of a host: moving leaders and taking snapshots.

Only a group's leader can transfer leadership, so a host handles only the groups it leads. If other groups still need a
transfer, the host raises `NotLeader`, naming the leader of one of them. The client repeats its request there.
"""

import contextlib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
lazy from collections.abc import Callable, Iterable, Mapping

from tenure._api.commands import deadline_after, seconds_until
from tenure.errors import InvalidArgument, NotLeader
lazy from tenure.engine.native import NativeEngine

__all__ = ["Leaders", "take_snapshots"]


MAX_CONCURRENT = 16  # how many groups to handle at once; the work is mostly waiting for I/O


class Leaders:
    """Transfers leadership of a host's groups under one deadline. See `transfer_leadership` for errors."""

    def __init__(self, engine: NativeEngine, timeout_s: float) -> None:
        self._engine = engine
        self._own_id = engine.member_id
        self._deadline = deadline_after(timeout_s)

    def current(self) -> list[int]:
        """Return the leader of each group, waiting for elections to finish."""
        return [group.wait_for_leader(timeout=seconds_until(self._deadline)) for group in self._engine.groups]

    def gather(self, target: int) -> None:
        """Make `target` the leader of all groups."""
        if target not in self._engine.configuration().voters:
            raise InvalidArgument(f"target: member {target} is not a voter", field="target")
        if target != self._own_id:
            self._transfer(dict.fromkeys(self._groups_led_here(), target))
        if others := Counter(leader for leader in self.current() if leader != target):
            raise self._ask(*others.most_common(1)[0])

    def give_up(self) -> None:
        """Hand over every group that this host leads.

        If one other host already leads every group, raise `NotLeader` to redirect the request there. The error suggests
        a third host as `target`, because the operator may be about to pause the local host.
        """
        leaders = Counter(self.current())
        if len(leaders) == 1 and self._own_id not in leaders:
            error = self._ask(*leaders.most_common(1)[0])
            others = (id for id in self._reachable_voters() if id != self._own_id and id not in leaders)
            error.details["target"] = next(others, None)
            raise error
        self._transfer(dict.fromkeys(self._groups_led_here()))

    def spread(self) -> None:
        """Spread leadership evenly across the reachable voters, with as few transfers as possible."""
        voters = self._reachable_voters()
        leaders, targets = self.current(), {}
        counts = Counter(leaders)
        for number in (number for number, leader in enumerate(leaders) if leader == self._own_id):
            idlest = min(voters, key=counts.__getitem__)
            if counts[self._own_id] - counts[idlest] > 1:
                targets[number] = idlest
                counts.update({idlest: 1, self._own_id: -1})
        self._transfer(targets)
        counts = Counter(self.current())
        busiest, count = counts.most_common(1)[0]
        if count - min((counts[id] for id in voters), default=count) > 1:
            raise self._ask(busiest, count)

    def _reachable_voters(self) -> list[int]:
        reached = {self._own_id, *(peer.id for peer in self._engine.peers() if peer.connected)}
        return [id for id in self._engine.configuration().voters if id in reached]

    def _groups_led_here(self) -> list[int]:
        return [number for number, leader in enumerate(self.current()) if leader == self._own_id]

    def _transfer(self, targets: Mapping[int, int | None]) -> None:
        """Transfer leadership. `targets` maps each group number to a new leader, or to None for the best candidate."""
        groups = self._engine.groups

        def move(number: int) -> None:
            with contextlib.suppress(NotLeader):  # an election has already replaced this leader
                groups[number].transfer_leadership(targets[number], timeout=seconds_until(self._deadline))

        map_concurrently(move, targets)

    def _ask(self, leader: int, count: int) -> NotLeader:
        return NotLeader(
            f"member {leader} leads {count} of the groups, and only a group's leader can transfer leadership: "
            "pass that member's admin address too",
            leader=leader,
        )


def take_snapshots(engine: NativeEngine, timeout_s: float) -> list[int]:
    """Take a snapshot of each group and return the snapshots' log indexes."""
    deadline = deadline_after(timeout_s)
    return map_concurrently(lambda group: group.take_snapshot(timeout=seconds_until(deadline)), engine.groups)


def map_concurrently[T, U](function: Callable[[T], U], items: Iterable[T]) -> list[U]:
    with ThreadPoolExecutor(MAX_CONCURRENT, "tenure-admin-group") as pool:
        return list(pool.map(function, items))
