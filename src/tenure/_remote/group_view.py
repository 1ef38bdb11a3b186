"""`GroupView`: decides which members of a group to send clients to, based on their observed state. No I/O, no clock.

After a recovery or a restore, two clusters may both claim to be the same group. Clients are only sent to one of them.
A cluster that is known to have been replaced is never chosen. Apart from that, the choice does not change as long as
any member of the chosen cluster responds.
"""

import math
from typing import NamedTuple
lazy from collections.abc import Iterable

from tenure._remote.identities import may_be_replaced
from tenure._remote.observer import Seen, Sighting
lazy from tenure.engine._directory.replaced_file import Replaced

UNSEEN = Sighting(Seen.SILENT, "it has not answered yet")


class Choice(NamedTuple):
    """The routing decision for one group.

    Attributes:
        named: the members that clients are sent to. The first is advertised as the Redis master.
        usable: all members of the chosen cluster, including unresponsive ones.
        leader: the master's id if it claims to be the leader, otherwise None.
        is_silent: whether all members in `usable` are unresponsive.
        has_failed: whether the group is silent, or has been leaderless for longer than an election takes.
        shunned: responding members of a replaced cluster.
        rivals: responding members of any other cluster that was not chosen.
    """

    named: tuple[int, ...] = ()
    usable: tuple[int, ...] = ()
    leader: int | None = None
    is_silent: bool = True
    has_failed: bool = True
    shunned: tuple[int, ...] = ()
    rivals: tuple[int, ...] = ()


class GroupView:
    """Tracks one group's members. The methods are not thread-safe, but any thread may read the attributes.

    Attributes:
        sightings: the latest observation of each member.
        choice: the result of the latest `choose`.
    """

    def __init__(self, group: int, ids: Iterable[int], own_id: int, election_s: float) -> None:
        """`own_id` is the local member, which may be in another group. An election may take `election_s` seconds."""
        self.sightings = dict.fromkeys(ids, UNSEEN)
        self.choice = Choice()
        self._group, self._own_id, self._election_s = group, own_id, election_s
        self._active_cluster: int | None = None  # the identity of the cluster that was last seen with a leader
        self._led_at = -math.inf
        self._has_leader = False
        self._unaware_of_leader: set[int] = set()  # members that reported "no leader" although the group had one

    def note(self, id: int, sighting: Sighting) -> None:
        """Record a member's latest sighting. Call `choose` afterwards to act on it."""
        self.sightings[id] = sighting
        # Update `_unaware_of_leader` only when a report arrives. An older "no leader" report may predate the
        # end of an election.
        if sighting.seen >= Seen.FOLLOWING:
            self._unaware_of_leader.discard(id)
        elif sighting.seen is Seen.LEADERLESS and self._has_leader and self.choice.named[:1] != (id,):
            self._unaware_of_leader.add(id)

    def choose(self, replaced: Replaced, own_identity: int | None, now_s: float) -> None:
        """Recompute `choice`. `own_identity` is None until the local member is running."""
        seen = {id: sighting.seen for id, sighting in self.sightings.items() if sighting.seen > Seen.FOREIGN}
        identities = {id: self.sightings[id].identity for id in seen}
        if self._own_id in self.sightings:
            identities[self._own_id] = own_identity
            # The local member is up, even if it cannot reach its own advertised address.
            own = max(self.sightings[self._own_id].seen, Seen.LEADERLESS)
            seen[self._own_id] = Seen.SILENT if own_identity is None else own
        answering = [id for id in sorted(seen) if seen[id] > Seen.SILENT]
        trusted = {
            id: identities[id] for id in sorted(seen) if not may_be_replaced(self._group, identities[id], replaced)
        }
        cluster = self._cluster({id: identity for id, identity in trusted.items() if identity}, seen)
        usable = tuple(id for id, identity in trusted.items() if not identity or identity == cluster)
        best = max((seen[id] for id in usable), default=Seen.SILENT)
        self._has_leader = best >= Seen.FOLLOWING
        if self._has_leader:
            self._active_cluster = cluster
        if self._has_leader or best is Seen.REFUSING:
            self._led_at = now_s
        named = self._advertised_ids({id: seen[id] for id in usable})
        self.choice = Choice(
            named,
            usable,
            leader=named[0] if best is Seen.LEADING else None,
            is_silent=best is Seen.SILENT,
            has_failed=best is Seen.SILENT or now_s - self._led_at > self._election_s,
            # A member that rejects our connection has had no chance to report its identity.
            shunned=tuple(id for id in answering if id not in trusted and seen[id] > Seen.REFUSING),
            rivals=tuple(id for id in answering if id in trusted and id not in usable),
        )

    def _cluster(self, identities: dict[int, int], seen: dict[int, Seen]) -> int | None:
        """Return the identity of the cluster to use. For its own group, a member always uses its own cluster."""
        if self._own_id in identities:
            return identities[self._own_id]

        def rank(id: int) -> tuple[bool, bool, Seen]:
            return seen[id] > Seen.SILENT, identities[id] == self._active_cluster, seen[id]

        return identities[max(identities, key=rank)] if identities else None

    def _advertised_ids(self, seen: dict[int, Seen]) -> tuple[int, ...]:
        """Return the ids to advertise, master first. The current master wins ties, to spare clients a reconnect."""
        if not seen:
            return ()
        master = max(seen, key=lambda id: (seen[id], id not in self._unaware_of_leader, id in self.choice.named[:1]))
        unlisted = self._unaware_of_leader if self._has_leader else ()
        return (master, *(id for id in seen if id != master and seen[id] > Seen.SILENT and id not in unlisted))
