"""The base class of test clusters. See `local_cluster.py` (in-process) and `process_cluster.py` (subprocesses)."""

import abc
import time
from typing import NamedTuple
lazy from collections.abc import Collection, Iterable

from tests.harness.waiting import wait_until

FIRST_PAUSE_S = 0.05  # delay between election attempts
LAST_PAUSE_S = 3.0


class MemberState(NamedTuple):
    term: int
    leader: int | None
    is_serving: bool  # is the leader and ready for reads and writes
    last_index: int
    applied_index: int
    state_hash: object  # valid only if `applied_index` equals `last_index`


class Cluster(abc.ABC):
    """A cluster whose member ids start at 1. Use as a context manager."""

    @abc.abstractmethod
    def running(self) -> Collection[int]:
        """The members that have been started, and neither stopped, killed nor frozen."""

    @abc.abstractmethod
    def start(self, id: int) -> object:
        """Start a member, or restart it from its directory."""

    @abc.abstractmethod
    def stop(self, id: int) -> object:
        """Stop a member gracefully, transferring leadership if needed."""

    @abc.abstractmethod
    def kill(self, id: int) -> None:
        """Stop a member abruptly."""

    @abc.abstractmethod
    def campaign(self, id: int) -> None:
        """Make a member start an election."""

    @abc.abstractmethod
    def state(self, id: int) -> MemberState | None:
        """Return the member's state, or None if it does not respond."""

    @abc.abstractmethod
    def describe(self) -> str:
        """Return the members' status for use in failure messages."""

    @abc.abstractmethod
    def close(self) -> None:
        """Kill all members."""

    def leader_id(self, *, among: Iterable[int] | None = None, above_term: int = 0) -> int:
        """Wait until the leader of the highest term among these members is serving, and return its id."""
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
        """Elect a leader without waiting for an election timeout. Lease promises must still expire first.

        The candidate is `id`, or else the member with the longest log. Returns the winner, which may differ.
        """
        next_campaign, pause_s = 0.0, FIRST_PAUSE_S

        def has_leader() -> bool:
            nonlocal next_campaign, pause_s
            states = self._states()
            if any(state.leader == other for other, state in states.items()):
                return True
            if states and time.monotonic() >= next_campaign:
                candidate = id or max(states, key=lambda other: states[other].last_index)
                # Members that still follow a stopped leader refuse to vote. Campaigning clears their leader.
                believers = [other for other, state in states.items() if state.leader not in (None, *states)]
                for other in dict.fromkeys([*believers, candidate]):
                    self.campaign(other)
                # Back off, because a new election discards votes that are still being synced to disk.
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
