"""Scenarios in which an election goes wrong, or never ends, because of what a member has or has not stored."""

import dataclasses

from tenure.sim.profile import MS, US, Profile, S
from tenure.sim.scenario import SENT_BEFORE_STORED, WRITES_STALLED, Scenario, block, crash_before_sync, separate
from tenure.sim.schedule import Fault

__all__ = ["election_scenarios"]

END_NS = 14 * S


def election_scenarios(founded: Profile) -> dict[str, Scenario]:
    """Return the scenarios by hazard. `founded` must have no random faults, and make member 1 the first leader.

    The faults are timed for messages that take 1 ms, and syncs that take 0.2 ms.
    """
    # With many keys, a lost write is likely to be read before it is overwritten.
    profile = dataclasses.replace(founded, keys=20, readers=1, clients=8, read_percent=70, epoch_operations=10_000)
    return {
        "H68": term_led_twice(profile),
        "H69": votes_for_a_lost_log(profile),
        "H70": founders_without_entries(profile),
        "H72": nonce_without_an_entry(profile),
        "H75": unannounced_promotion(profile),
        "H76": held_up_change(profile),
        "H77": refusal_of_an_earlier_term(profile),
        "H78": forgotten_removal(profile),
    }


def leaderless(hazard: str, idea: str, founded: Profile, *faults: Fault) -> Scenario:
    """Return a scenario in which, without the guard, the group never elects a leader."""
    return Scenario(
        hazard=hazard,
        idea=idea,
        profile=dataclasses.replace(founded, pre_vote=True, check_quorum=True, write_liveness_ns=8 * S),
        faults=faults,
        breaks=(WRITES_STALLED,),
        history=False,
        operations=None,
        until_ns=END_NS,
    )


def term_led_twice(founded: Profile) -> Scenario:
    """Member 2 leads without a disk, and only 3 gets its entries. After a crash, 1 elects it for the same term."""
    faults = (
        Fault(kind="transfer", at_ns=5 * S, member=1, other=2),
        *crash_before_sync(2, 5 * S, 5_300 * MS),
        block(2, 1, 5_002_500 * US, 5_300 * MS),
        *separate((3,), (1, 2), 5_300, 8_000),
    )
    return Scenario(
        hazard="a candidate wins before its own vote is durable",
        idea="a member whose disk stalls takes over, crashes, and stands for the same term again",
        profile=dataclasses.replace(founded, pre_vote=True, stray_percent=50),
        faults=faults,
        breaks=(SENT_BEFORE_STORED,),
        operations=None,
        until_ns=10 * S,
    )


def votes_for_a_lost_log(founded: Profile) -> Scenario:
    """Member 2 asks for votes with the leader's last entries, and loses them. Member 3 answers after the restart."""
    faults = (
        # Member 3 stores the last entries and so lets them commit, but it never hears of that.
        block(1, 0, 5 * S, END_NS),
        *separate((1,), (2, 3), 5_010, END_NS // MS),
        *crash_before_sync(2, 4_999_100 * US, 7_100 * MS),
        Fault(kind="pause", at_ns=5_010 * MS, member=3, value=4_100 * MS),
    )
    return Scenario(
        hazard="a candidate asks for votes with entries that are only in memory",
        idea="a member whose disk stalls campaigns, crashes, and then gets the answers to its earlier requests",
        profile=dataclasses.replace(founded, think_max_ns=20 * MS, writer_think_max_ns=5 * MS, probe_percent=0),
        faults=faults,
        breaks=(SENT_BEFORE_STORED,),
        operations=None,
        until_ns=11 * S,
    )


def founders_without_entries(founded: Profile) -> Scenario:
    """The first leader's heartbeats arrive, but neither its first entry nor the replies to the heartbeats."""
    return leaderless(
        "a founder without entries believes for ever that its leader is alive",
        "the other founders hear only the heartbeats of the first leader, which then steps down and campaigns again",
        founded,
        # The first election begins when this pause ends.
        Fault(kind="pause", at_ns=1 * S + 1, member=2, value=1 * S),
        *(block(voter, 1, 2_002_500 * US, 5 * S) for voter in (2, 3)),
        block(1, 0, 2_003_300 * US, 2_050 * MS),
    )


def nonce_without_an_entry(founded: Profile) -> Scenario:
    """The first leader stores the group's nonce, but not the entry that has it."""
    return leaderless(
        "a founder keeps the nonce of a first entry that it could not store",
        "the first founder's disk is full when it is elected, and has space again after a restart",
        founded,
        Fault(kind="full_disk", at_ns=1 * S + 1, member=1, until_ns=2 * S),
    )


def unannounced_promotion(founded: Profile) -> Scenario:
    """Member 1 commits the promotion of 2, but does not announce it. Then it sends entries that it loses."""
    return leaderless(
        "a learner that does not know of its promotion has the longest log",
        "a sole voter commits a promotion and crashes, and its last entries are only on the new voter",
        dataclasses.replace(founded, members=1, spares=1),
        Fault.membership(3 * S, 1, "add-learner 2"),
        Fault(kind="apply_stall", at_ns=4 * S, member=1, until_ns=5 * S),
        Fault.membership(4_010 * MS, 1, "add 2"),
        *crash_before_sync(1, 4_020 * MS, 4_900 * MS),
    )


def held_up_change(founded: Profile) -> Scenario:
    """Member 1 commits a command and a change. It meets the command when it is cut off, so its log is the longest."""
    return leaderless(
        "only a leader can get past a command, and the change behind it forbids campaigns",
        "in a group of two, the leader's state machine raises just before a change of members, during a partition",
        dataclasses.replace(founded, members=2, spares=1),
        Fault(kind="apply_stall", at_ns=4 * S, member=1, until_ns=4_500 * MS),
        Fault(kind="raise", at_ns=4_100 * MS, member=1),
        Fault.membership(4_300 * MS, 1, "add-learner 3"),
        *separate((1,), (2,), 4_400, 7_000),
    )


def refusal_of_an_earlier_term(founded: Profile) -> Scenario:
    """Member 2 does not know that the removal of 1 is committed. It has the later term, and 1 has the longer log."""
    return leaderless(
        "a removed member refuses pre-votes with a term that the candidate has left behind",
        "a leader steps down before it applies its removal, and misses the campaign that it has asked for",
        dataclasses.replace(founded, members=2, client_timeout_ns=50 * MS),
        Fault(kind="apply_stall", at_ns=4 * S, member=1, until_ns=4_500 * MS),
        Fault.membership(4_010 * MS, 1, "remove 1"),
        block(1, 2, 4_020 * MS, 4_100 * MS),
        Fault(kind="step_down", at_ns=4_100 * MS + 1, member=1),
        block(2, 1, 4_100 * MS, 5 * S),
    )


def forgotten_removal(founded: Profile) -> Scenario:
    """Member 2 stores the removal of 1, but crashes before it has stored that the removal is committed."""
    return leaderless(
        "a removed leader leaves while the others know of the commit only in memory",
        "in a group of two, the leader is stopped once it has handed over, and the other member crashes",
        dataclasses.replace(founded, members=2, stops_removed=True),
        Fault.membership(4 * S, 1, "remove 1"),
        *crash_before_sync(2, 4_002 * MS, 4_300 * MS),
    )
