"""Scenarios in which a member loses its disk, or part of its log, at a bad moment (lease rules 10, 11 and 27)."""

import dataclasses

from tenure.sim.profile import MS, Profile, S
from tenure.sim.scenario import (
    LEADER_LACKS_ENTRY,
    LOST_VOTER_RETURNS,
    SENT_BEFORE_STORED,
    STALE_FRESHNESS,
    UNSAFE_LEASE,
    WRITES_STALLED,
    Scenario,
    block,
    crash_before_sync,
    separate,
)
from tenure.sim.schedule import Fault

__all__ = ["lost_disk_scenarios"]


def wipe(member: int, at_ms: int) -> Fault:
    """Return a fault that restarts a member with an empty disk."""
    return Fault(kind="wipe", at_ns=at_ms * MS, member=member, until_ns=(at_ms + 10) * MS)


def lost_disk_scenarios(founded: Profile) -> dict[str, Scenario]:
    """Return the scenarios by hazard. `founded` must have no random faults, and make member 1 the first leader."""
    # Clients stay with one key and mostly read it, so that a lost write shows in their history.
    profile = dataclasses.replace(
        founded, pre_vote=True, readers=1, clients=8, read_percent=70, epoch_operations=10_000
    )
    return {
        "H66": missed_promotion(profile),
        "H67": missed_demotion(profile),
        "H71": forgotten_loss(profile),
        "H73": inherited_promotion(profile),
        "H74": dead_learner(profile),
    }


def missed_promotion(founded: Profile) -> Scenario:
    """Members 4 and 5 become voters behind the back of member 1. Then 4 loses the writes that only it, 2 and 5 have."""
    end_ms = 28_000  # member 4 waits for ten seconds before it votes, because member 1 remembers its acknowledgements
    faults = (
        Fault.membership(3_000 * MS, 1, "add-learner 4"),
        Fault.membership(3_200 * MS, 1, "add-learner 5"),
        Fault(kind="pause", at_ns=4 * S, member=1, value=9 * S),
        *separate((1,), (2, 5), 4_000, end_ms),
        *separate((1,), (3,), 4_000, 14_000),
        *separate((1,), (4,), 4_000, 13_000),
        # Only the two other founders together can elect a leader. If that is member 3, it hands over.
        Fault(kind="transfer", at_ns=10 * S, member=3, other=2),
        Fault.membership(10_500 * MS, 2, "add 4"),
        Fault.membership(11_000 * MS, 2, "add 5"),
        *separate((3,), (2, 5), 11_500, end_ms),
        *separate((3,), (4,), 11_500, 14_000),
        *separate((4,), (2, 5), 12_500, end_ms),
        wipe(4, 12_600),
    )
    return Scenario(
        hazard="a deposed leader gives first entries to a voter that lost its disk",
        idea="a leader is paused while its successor promotes a learner, which then loses its disk",
        profile=dataclasses.replace(founded, spares=2, check_quorum=True),
        faults=faults,
        breaks=(LOST_VOTER_RETURNS,),
        operations=None,
        until_ns=end_ms * MS,
    )


def missed_demotion(founded: Profile) -> Scenario:
    """Members 2 and 5 miss some writes, and the demotion of 4 and 5. Then 4 gets only a snapshot from before."""
    end_ms = 12_000
    faults = (
        *separate((2, 5), (1, 3), 5_000, end_ms),
        *separate((2, 5), (4,), 5_000, 6_500),
        Fault.membership(5_400 * MS, 1, "add-learner 4", "add-learner 5"),
        # The next leader does not remember what member 4 has acknowledged.
        *separate((4,), (1, 3), 5_500, 5_800),
        Fault(kind="transfer", at_ns=5_550 * MS, member=1, other=3),
        wipe(4, 5_600),
        # The snapshot is on its way by now, and the entries after it never arrive.
        Fault(kind="slow_link", at_ns=6_000 * MS, member=3, other=4, value=10 * S, until_ns=end_ms * MS),
        *separate((4,), (1, 3), 6_500, end_ms),
    )
    profile = dataclasses.replace(
        founded, members=5, snapshot_every=150, snapshot_transfer_min_ns=300 * MS, snapshot_transfer_max_ns=300 * MS
    )
    return Scenario(
        hazard="a demoted voter that lost its disk votes while it catches up",
        idea="two voters are demoted at once, and one of them loses its disk; two members have missed all that",
        profile=profile,
        faults=faults,
        breaks=(LEADER_LACKS_ENTRY,),
        operations=None,
        until_ns=end_ms * MS,
    )


def forgotten_loss(founded: Profile) -> Scenario:
    """Only members 1 and 2 have some writes. Then 2 starts on an old copy, reports the loss, and crashes."""
    end_ms = 10_000
    faults = (
        Fault(kind="copy", at_ns=4 * S, member=2),
        *separate((1,), (3,), 4_000, end_ms),
        Fault(kind="put_back", at_ns=5 * S, member=2, until_ns=5_010 * MS),
        *crash_before_sync(2, 5 * S, 5_200 * MS),
        # The leader's heartbeats still arrive for a while, but without replies it sends no more entries.
        block(2, 1, 5_200 * MS, end_ms * MS),
        block(1, 2, 5_500 * MS, end_ms * MS),
    )
    return Scenario(
        hazard="a member reports lost entries before it has stored its note of the loss",
        idea="a follower on an old copy of its directory crashes after its report, which the leader does not repeat",
        profile=founded,
        faults=faults,
        breaks=(SENT_BEFORE_STORED,),
        operations=None,
        until_ns=end_ms * MS,
    )


def inherited_promotion(founded: Profile) -> Scenario:
    """Member 1 leads without having applied the promotion of 3, which helps to elect 2 and then loses its disk."""
    end_ms = 11_000
    faults = (
        Fault.membership(3_000 * MS, 1, "add-learner 3"),
        Fault(kind="transfer", at_ns=4 * S, member=1, other=2),
        # Member 1 takes over before it hears that the promotion is committed.
        Fault(kind="apply_stall", at_ns=4_900 * MS, member=1, until_ns=10 * S),
        Fault.membership(5_000 * MS, 2, "add 3"),
        Fault(kind="transfer", at_ns=5_000 * MS + 1, member=2, other=1),
        *separate((1,), (2,), 5_100, end_ms),
        *separate((1,), (3,), 5_100, 9_000),
        *separate((2,), (3,), 8_900, end_ms),
        wipe(3, 8_950),
    )
    return Scenario(
        hazard="the promise of an empty learner counts once its promotion is applied",
        idea="a deposed leader with a slow state machine hears from the empty process of a voter that has left it",
        profile=dataclasses.replace(
            founded, members=2, spares=1, keys=20, stray_percent=60, client_timeout_ns=100 * MS
        ),
        faults=faults,
        breaks=(*UNSAFE_LEASE, STALE_FRESHNESS),
        operations=None,
        until_ns=end_ms * MS,
    )


def dead_learner(founded: Profile) -> Scenario:
    """The only voter is asked to promote a learner whose disk is gone."""
    faults = (
        Fault.membership(3 * S, 1, "add-learner 2"),
        Fault(kind="wipe", at_ns=4 * S, member=2, until_ns=6 * S),
        Fault.membership(5_500 * MS, 1, "add 2"),
    )
    return Scenario(
        hazard="a learner is promoted because of what it acknowledged before it died",
        idea="a sole voter promotes a learner that is down, and that comes back with an empty disk",
        profile=dataclasses.replace(founded, members=1, spares=1, write_liveness_ns=4 * S),
        faults=faults,
        breaks=(WRITES_STALLED,),
        history=False,
        operations=None,
        until_ns=11 * S,
    )
