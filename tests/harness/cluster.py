"""What every cluster of the tests can do. `local_cluster.py` runs the members in this process, `process_cluster.py` as
processes.
"""

from __future__ import annotations

import abc
import time
from typing import TYPE_CHECKING, NamedTuple

from tests.harness.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

FIRST_PAUSE_S = 0.05  # between campaigns
LAST_PAUSE_S = 3.0


class MemberState(NamedTuple):
    """What the harness needs to know about a member."""

    term: int
    leader: int | None
    is_serving: bool  # it leads, and answers reads and writes at once
    last_index: int
    applied_index: int
    state_hash: object  # of the state at `applied_index`, if that equals `last_index`


class Cluster(abc.ABC):
    """Members by id, from 1. A context manager."""

    @abc.abstractmethod
    def running(self) -> Collection[int]:
        """The members that have been started, and neither stopped, killed nor frozen."""

    @abc.abstractmethod
    def start(self, id: int) -> object:
        """Start a member, or restart it from its directory."""

    @abc.abstractmethod
    def stop(self, id: int) -> object:
        """Stop a member gracefully. A leader hands over."""

    @abc.abstractmethod
    def kill(self, id: int) -> None:
        """Stop a member at once."""

    @abc.abstractmethod
    def campaign(self, id: int) -> None:
        """Have a member stand for election now."""

    @abc.abstractmethod
    def state(self, id: int) -> MemberState | None:
        """None if the member does not answer."""

    @abc.abstractmethod
    def describe(self) -> str:
        """The members' status, for a failure's message."""

    @abc.abstractmethod
    def close(self) -> None:
        """Kill all members."""

    def leader_id(self, *, among: Iterable[int] | None = None, above_term: int = 0) -> int:
        """Wait until the leader of the highest term that any of these members knows is serving."""
        ids = None if among is None else list(among)

        def serving() -> int | None:
            states = self._states(ids)
            term = max((state.term for state in states.values()), default=0)
            return next((id for id, one in states.items() if one.is_serving and one.term == term > above_term), None)

        return wait_until(serving, "a member leads")

    def follower_ids(self) -> list[int]:
        """Wait until all running members know the leader, and return the others."""

        def followed() -> int | None:
            leader, states = self.leader_id(), self._states()
            return leader if all(id in states and states[id].leader == leader for id in self.running()) else None

        leader = wait_until(followed, "all members know the leader")
        return [id for id in self.running() if id != leader]

    def elect(self, id: int | None = None) -> int:
        """Get a leader without waiting for an election timeout. The members' promises must still run out.

        The candidate is `id`, or else the member with the longest log. Returns the leader, which may be another one.
        """
        next_campaign, pause_s = 0.0, FIRST_PAUSE_S

        def has_leader() -> bool:
            nonlocal next_campaign, pause_s
            states = self._states()
            if any(state.leader == other for other, state in states.items()):
                return True
            if states and time.monotonic() >= next_campaign:
                candidate = id or max(states, key=lambda other: states[other].last_index)
                # A member gives no vote while it believes in a leader. A campaign of its own ends that belief.
                believers = [other for other, state in states.items() if state.leader not in (None, *states)]
                for other in dict.fromkeys([*believers, candidate]):
                    self.campaign(other)
                # A new campaign discards the votes for the last one, which wait for disks. So the pauses grow.
                next_campaign, pause_s = time.monotonic() + pause_s, min(1.4 * pause_s, LAST_PAUSE_S)
            return False

        wait_until(has_leader, "a member is elected")
        return self.leader_id()

    def converge(self) -> None:
        """Wait until all running members have applied the same entries, and check that their states are equal."""

        def at_one_index() -> dict[int, MemberState] | None:
            states = self._states()
            indexes = {index for state in states.values() for index in (state.applied_index, state.last_index)}
            return states if len(states) == len(self.running()) and len(indexes) == 1 else None

        if self.running():
            states = wait_until(at_one_index, "all members have applied the same entries")
            assert len({state.state_hash for state in states.values()}) == 1, f"the members' states differ: {states}"

    def _states(self, ids: Iterable[int] | None = None) -> dict[int, MemberState]:
        running = list(self.running())
        asked = running if ids is None else [id for id in ids if id in running]
        return {id: state for id in asked if (state := self.state(id)) is not None}
