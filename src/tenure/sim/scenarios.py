"""One simulation scenario per hazard, designed to fail when that hazard's guard is missing.

Each scenario is named after its hazard. Its profile disables the Raft features that would mask the missing guard:
check-quorum, which makes followers refuse to vote while they hear from a leader, and pre-vote, which keeps an isolated
member from campaigning. Lease safety does not depend on either feature. Every scenario here disables just one guard, so
none of them sets `Scenario.partners`. Hazard ids such as H09 refer to docs/internals/lease-safety.md.
"""

import dataclasses

from tenure.sim.election_scenarios import election_scenarios
from tenure.sim.grant_scenarios import GRANT_SCENARIOS
from tenure.sim.lost_disk_scenarios import lost_disk_scenarios
from tenure.sim.profile import MS, PROFILES, US, Profile, S
from tenure.sim.scenario import (
    COMMIT_INDEX_AHEAD,
    ENTRIES_DISAGREE,
    GROUP_TIME_ANOMALY,
    HOLDER_BEHIND,
    LEADER_LACKS_ENTRY,
    STALE_READ,
    STALE_READ_INDEX,
    TWO_LEADERS,
    UNSAFE_LEASE,
    VERSION_REPEATED,
    WRITES_STALLED,
    Scenario,
    block,
    cut,
    hand_over_to_first,
)
from tenure.sim.schedule import Fault

__all__ = ["FROZEN_LEADER", "JUMPING_FOLLOWER", "SCENARIOS", "Scenario"]


# A cluster whose links break one at a time, with pre-vote and check-quorum off. It is almost idle, so followers rarely
# hear from the leader and never lag. Readers keep using the last leader they know of, while writers probe for a new
# one.
_BROKEN_LINKS = Profile(
    pre_vote=False,
    check_quorum=False,
    heartbeat_ticks=60,
    clock_rate_max_ppm=0,
    clients=6,
    readers=4,
    keys=1,
    epoch_operations=300,
    lease_read_percent=100,
    read_percent=20,
    stray_percent=4,
    think_max_ns=60 * MS,
    writer_think_max_ns=40 * MS,
    probe_percent=100,
    client_timeout_ns=240 * MS,
    partition_every_ns=1 * S,
    isolate_percent=0,
    one_way_percent=20,
    leader_bias_percent=70,
    fault_min_ns=500 * MS,
    fault_max_ns=4 * S,
)

# All reads use ReadIndex, and acknowledgements may take seconds.
_READ_INDEX = dataclasses.replace(
    _BROKEN_LINKS,
    promise_ns=0,
    heartbeat_ticks=10,
    hold_ppm=100_000,
    readers=0,
    lease_read_percent=0,
    read_percent=60,
    isolate_percent=50,
    one_way_percent=50,
)
# Only elections are random. Faults happen at fixed times.
_STEADY = dataclasses.replace(
    _BROKEN_LINKS,
    partition_every_ns=0,
    heartbeat_ticks=10,
    delay_min_ns=1 * MS,
    delay_max_ns=1 * MS,
    sync_min_ns=200 * US,
    sync_max_ns=200 * US,
    apply_max_ns=0,
    stray_percent=20,
)


# Like `_STEADY`, but the group is created with the production rules, which make member 1 the first leader.
_FOUNDED = dataclasses.replace(_STEADY, founding=True, probe_percent=30, read_percent=50)

_DYING_LEADERS = dataclasses.replace(
    PROFILES["calm"],
    crash_every_ns=45 * S,
    think_max_ns=50 * MS,
    writer_think_max_ns=50 * MS,
    leader_bias_percent=100,
    down_min_ns=15 * S,
    down_max_ns=15 * S,
    write_liveness_ns=6 * S,
)

SCENARIOS: dict[str, Scenario] = {
    "H01": Scenario(
        hazard="an acknowledgement stamped on receipt",
        idea="replies are held back for up to three seconds while the promises they carry run out",
        profile=dataclasses.replace(_BROKEN_LINKS, hold_ppm=50_000, pause_every_ns=1 * S, pause_isolates_percent=80),
    ),
    "H02": Scenario(
        hazard="no deadline compared at the read",
        idea="the leader is paused or cut off; reads reach it after its successor has acknowledged writes",
        profile=dataclasses.replace(PROFILES["clocks"], keys=1, readers=4, pre_vote=True),
        breaks=(STALE_READ,),
    ),
    "H03": Scenario(
        hazard="a transfer leaves the lease valid",
        idea="leadership is handed over on a lossy network, so that the old leader may not hear of its successor",
        profile=dataclasses.replace(
            _BROKEN_LINKS,
            transfer_every_ns=300 * MS,
            heartbeat_ticks=10,
            drop_ppm=150_000,
            fault_min_ns=50 * MS,
            fault_max_ns=1500 * MS,
        ),
    ),
    "H04": Scenario(
        hazard="a restarted member forgot its promise",
        idea="followers crash and restart immediately while the leader is cut off from the others",
        profile=dataclasses.replace(
            _BROKEN_LINKS,
            crash_every_ns=800 * MS,
            down_min_ns=5 * MS,
            down_max_ns=300 * MS,
            partition_every_ns=3 * S,
            fault_min_ns=2 * S,
            fault_max_ns=8 * S,
            leader_bias_percent=-90,
        ),
    ),
    "H05": Scenario(
        hazard="a promise tied to knowing a leader",
        idea="followers forget their leader while their promise to it still runs",
        profile=dataclasses.replace(_BROKEN_LINKS, forget_every_ns=100 * MS, leader_bias_percent=-50),
    ),
    "H06": Scenario(
        hazard="ticks counted as time",
        idea="a leader is paused; its readers compare the deadline with the ticks it has counted instead of the clock",
        profile=dataclasses.replace(PROFILES["clocks"], keys=1, readers=4),
        breaks=(STALE_READ,),
    ),
    "H07": Scenario(
        hazard="a stamp echoed without a promise",
        idea="followers whose clock cannot be read promise nothing, and the leader counts the promises it requested",
        profile=dataclasses.replace(
            _BROKEN_LINKS,
            clock_failure_every_ns=2500 * MS,
            pause_min_ns=1 * S,
            pause_max_ns=1800 * MS,
            partition_every_ns=3 * S,
            fault_min_ns=2 * S,
            fault_max_ns=8 * S,
            leader_bias_percent=-90,
        ),
    ),
    "H08": Scenario(
        hazard="a promise that starts before the message was read",
        idea="a paused follower reads its queue using a clock reading taken before the pause",
        profile=dataclasses.replace(
            _BROKEN_LINKS,
            pause_every_ns=1500 * MS,
            pause_min_ns=1 * S,
            pause_max_ns=1400 * MS,
            partition_every_ns=3 * S,
            fault_min_ns=2 * S,
            fault_max_ns=6 * S,
            leader_bias_percent=-90,
        ),
    ),
    "H10": Scenario(
        hazard="clock rates that differ by more than the bound",
        idea="a slow leader loses touch with its slow follower long after all clocks were compared; the fast one votes",
        profile=dataclasses.replace(
            _BROKEN_LINKS, pre_vote=True, partition_every_ns=0, stray_percent=20, heartbeat_ticks=70
        ),
        faults=(
            *(Fault(kind="clock_rate", at_ns=2 * S, member=member, rate_ppm=-400_000) for member in (1, 2)),
            Fault(kind="clock_rate", at_ns=2 * S, member=3, rate_ppm=400_000),
            Fault(kind="crash", at_ns=2 * S + 1, member=3, until_ns=9 * S),
            Fault(kind="partition", at_ns=24 * S, member=1, other=2, until_ns=27_300 * MS),
        ),
        operations=None,
        until_ns=28 * S,
        seeds=120,
    ),
    "H11": Scenario(
        hazard="one check serves many calls",
        idea="a reader trusts a positive check for two seconds, across the end of the lease",
        profile=dataclasses.replace(PROFILES["clocks"], keys=1, readers=4),
        breaks=(STALE_READ,),
    ),
    "H12": Scenario(
        hazard="a member is ahead of the lease holder",
        idea="the leader's state machine lags behind its commit index",
        profile=dataclasses.replace(
            PROFILES["calm"],
            keys=1,
            apply_stall_every_ns=500 * MS,
            fault_max_ns=400 * MS,
            stray_percent=50,
            lease_read_percent=50,
            drop_ppm=5_000,
        ),
        breaks=(COMMIT_INDEX_AHEAD, HOLDER_BEHIND),
    ),
    "H13": Scenario(
        hazard="a new leader does not know what its predecessor acknowledged",
        idea="leaders are cut off or lag in applying right before their successor takes over",
        profile=dataclasses.replace(
            _BROKEN_LINKS,
            transfer_every_ns=150 * MS,
            apply_max_ns=20 * MS,
            delay_max_ns=10 * MS,
            drop_ppm=50_000,
            apply_stall_every_ns=500 * MS,
            fault_min_ns=20 * MS,
            fault_max_ns=400 * MS,
        ),
    ),
    "H14": Scenario(
        hazard="a member assumes that it is the sole voter",
        idea="members are removed until one voter is left, sometimes jointly; a member that was cut off keeps "
        "serving reads",
        profile=dataclasses.replace(
            _READ_INDEX,
            members=2,
            spares=1,
            change_every_ns=400 * MS,
            joint_percent=60,
            hold_ppm=0,
            isolate_percent=60,
            one_way_percent=20,
        ),
        breaks=(STALE_READ_INDEX,),
    ),
    "H15": Scenario(
        hazard="a removed leader",
        idea="the leader of four members is removed, "
        "and loses contact with two others before they learn of the removal",
        profile=dataclasses.replace(_STEADY, members=4),
        faults=(
            *hand_over_to_first(4),
            Fault.membership(5 * S, 1, "remove 1"),
            *(cut(5_002_300 * US, 1, other) for other in (3, 4)),
        ),
        operations=None,
        until_ns=9 * S,
    ),
    "H16": Scenario(
        hazard="a joint configuration",
        idea="two of three members are about to be replaced; they do not hear that the change is committed",
        profile=dataclasses.replace(_STEADY, spares=2),
        faults=(
            *hand_over_to_first(3),
            Fault.membership(5 * S, 1, "add 4", "add 5", "remove 2", "remove 3", transition="explicit"),
            *(cut(5_002_100 * US, 1, other) for other in (2, 3)),
        ),
        operations=None,
        until_ns=9 * S,
    ),
    "H17": Scenario(
        hazard="two changes in a row leave no common majority",
        idea="two members are added, one right after the other; the two old ones do not hear that this is committed",
        profile=dataclasses.replace(_STEADY, spares=2),
        faults=(
            *hand_over_to_first(3),
            Fault.membership(5 * S, 1, "add 4"),
            Fault.membership(5 * S + 1, 1, "add 5"),
            *(cut(5_002_100 * US, 1, other) for other in (2, 3)),
        ),
        operations=None,
        until_ns=9 * S,
    ),
    "H18": Scenario(
        hazard="acknowledgements of a member since removed and added again",
        idea="the only member whose promises count is removed, loses its disk, and is added again with no state",
        profile=dataclasses.replace(_STEADY, election_ticks=40),
        faults=(
            *hand_over_to_first(3),
            Fault(kind="clock_failure", at_ns=5 * S, member=2, until_ns=6 * S),
            Fault.membership(5_500 * MS, 1, "remove 3"),
            cut(5_530 * MS, 1, 3),
            Fault(kind="wipe", at_ns=5_540 * MS, member=3, until_ns=5_550 * MS),
            Fault.membership(5_560 * MS, 1, "add 3"),
            cut(5_600 * MS, 1, 2),
        ),
        operations=None,
        until_ns=8 * S,
    ),
    "H19": Scenario(
        hazard="the role changes before the lease is withdrawn",
        idea="a leader whose lease rests on a lagging link votes for another member",
        profile=dataclasses.replace(
            _BROKEN_LINKS,
            tick_ns=50 * MS,
            election_ticks=20,
            heartbeat_ticks=12,
            promise_ns=950 * MS,
            drop_ppm=200_000,
            delay_min_ns=20 * US,
            delay_max_ns=300 * US,
            apply_max_ns=40 * MS,
            partition_every_ns=0,
            think_max_ns=100 * MS,
        ),
    ),
    "H20": Scenario(
        hazard="a late extension revives a withdrawn lease",
        idea="leadership is handed over while coordinators sleep between the proof and the publication",
        profile=dataclasses.replace(PROFILES["handover"], keys=1, readers=4),
    ),
    "H22": Scenario(
        hazard="an acknowledgement of an earlier attempt confirms a later one",
        idea="acknowledgements come late, at a leader that was cut off and does not know of its successor",
        profile=_READ_INDEX,
        breaks=(STALE_READ_INDEX,),
    ),
    "H23": Scenario(
        hazard="a read joins a round that was already sent",
        idea="acknowledgements reach an isolated leader late, and new reads arrive while an earlier one is waiting",
        profile=_READ_INDEX,
        breaks=(STALE_READ_INDEX,),
    ),
    "H26": Scenario(
        hazard="the leader's disk is dead but its heartbeats continue",
        idea="the leader's disk stalls for 18 s; some write must succeed within 8 s",
        profile=dataclasses.replace(
            PROFILES["calm"],
            disk_stall_every_ns=40 * S,
            leader_bias_percent=100,
            fault_min_ns=18 * S,
            fault_max_ns=18 * S,
            write_liveness_ns=8 * S,
            think_max_ns=50 * MS,
            writer_think_max_ns=50 * MS,
        ),
        breaks=(WRITES_STALLED,),
        history=False,
    ),
    "H27": Scenario(
        hazard="a vote mistaken for a promise",
        idea="votes arrive up to three seconds after the election, at a leader that is cut off by then",
        profile=dataclasses.replace(
            _BROKEN_LINKS,
            heartbeat_ticks=10,
            hold_vote_percent=70,
            isolate_percent=100,
            one_way_percent=0,
            leader_bias_percent=100,
            fault_min_ns=2 * S,
            fault_max_ns=4 * S,
            partition_every_ns=5 * S,
        ),
    ),
    "H29": Scenario(
        hazard="promises so long that failover suffers",
        idea="leaders die for 15 s; some write must succeed within 6 s. Unguarded, "
        "a promise lasts ten election timeouts",
        profile=_DYING_LEADERS,
        without=dataclasses.replace(_DYING_LEADERS, promise_ns=9_900 * MS),
        breaks=(WRITES_STALLED,),
        history=False,
    ),
    "H32": Scenario(
        hazard="emptied directories found a second group",
        idea="two of three members lose their disks at once, while the third, which has the data, cannot be reached",
        profile=_FOUNDED,
        faults=(
            cut(5 * S, 1, 0),
            *(Fault(kind="wipe", at_ns=5 * S, member=member, until_ns=5_010 * MS) for member in (2, 3)),
        ),
        breaks=(TWO_LEADERS, ENTRIES_DISAGREE, *UNSAFE_LEASE),
        operations=None,
        until_ns=9 * S,
    ),
    "H34": Scenario(
        hazard="a wiped voter votes immediately",
        idea="the leader's lease rests on one follower, which loses its disk and is asked for its vote",
        profile=_FOUNDED,
        faults=(
            cut(4 * S, 1, 2),
            Fault(kind="wipe", at_ns=7 * S, member=3, until_ns=7_010 * MS),
            cut(7 * S, 1, 3),
        ),
        breaks=(LEADER_LACKS_ENTRY, *UNSAFE_LEASE),
        operations=None,
        until_ns=9 * S,
    ),
    "H35": Scenario(
        hazard="a directory restored from a copy",
        idea="the only follower that has everything is started on an old copy of its directory; the leader is cut off",
        profile=dataclasses.replace(_FOUNDED, readers=1, clients=8, read_percent=70),
        faults=(
            Fault(kind="copy", at_ns=4 * S, member=2),
            cut(4 * S, 1, 3),
            Fault(kind="put_back", at_ns=5 * S, member=2, until_ns=5_010 * MS),
            cut(5_500 * MS, 1, 2),
        ),
        breaks=(LEADER_LACKS_ENTRY, *UNSAFE_LEASE),
        operations=None,
        until_ns=9 * S,
    ),
    "H65": Scenario(
        hazard="the leader and the member that asks for a read are mistaken for a quorum",
        idea="a leader is cut off with one companion, which keeps reading while the others elect a successor",
        profile=PROFILES["companions"],
        breaks=(STALE_READ_INDEX,),
        operations=6_000,
    ),
}

# The wall clocks are wrong most of the time. A member only has to rely on its wall clock after a reboot.
STEPPING_CLOCKS = dataclasses.replace(
    PROFILES["handover"],
    store=True,
    crash_every_ns=3 * S,
    began_ns=1_800_000_000 * S,
    wall_step_every_ns=1 * S,
    wall_step_max_ns=3600 * S,
)

# The wall clocks are right. They step only in name, which switches the check of the group's time on.
_TIMED = dataclasses.replace(_FOUNDED, pre_vote=True, store=True, began_ns=1_800_000_000 * S, wall_step_every_ns=1 * S)

# These scenarios run the real store, where the leader evaluates requests (docs/internals/design/0007-evaluation.md).
_EVALUATING = dataclasses.replace(PROFILES["retries"], store=True)
SCENARIOS |= {
    "S01": Scenario(
        hazard="a new leader evaluates before it has applied what it inherited",
        idea="leaders crash and hand over while clients increment counters",
        profile=_EVALUATING,
        breaks=(),
        operations=3_000,
    ),
    "S04": Scenario(
        hazard="changes that the log rejected stay in the leader's uncommitted state",
        idea="proposals are refused while leadership is handed over",
        profile=_EVALUATING,
        breaks=(),
        operations=3_000,
    ),
    "S05": Scenario(
        hazard="an answer that changed nothing is sent without proof that this member still leads",
        idea="a leader is cut off just as it hands over, and clients keep using it",
        profile=dataclasses.replace(SCENARIOS["H03"].profile, store=True),
        breaks=(),
        operations=6_000,
    ),
    "S06": Scenario(
        hazard="an answer is sent before the data that it read is committed",
        idea="reads are decided between writes that are still in flight",
        profile=_EVALUATING,
        breaks=(),
        operations=3_000,
    ),
    "S07": Scenario(
        hazard="a deposed leader keeps what it evaluated, and reuses it when it leads again",
        idea="leadership comes and goes",
        profile=_EVALUATING,
        breaks=(),
        operations=3_000,
    ),
    "S11": Scenario(
        hazard="a retried request is executed twice",
        idea="responses are lost, and clients retry, including on other members and after crashes",
        profile=_EVALUATING,
        breaks=(),
        operations=3_000,
    ),
    "S14": Scenario(
        hazard="a wall clock that is wrong for a moment makes the group's time jump, or stops it",
        idea="wall clocks are set an hour ahead and back while leaders crash and hand over",
        profile=STEPPING_CLOCKS,
        breaks=(GROUP_TIME_ANOMALY,),
        history=False,
        operations=3_000,
    ),
    "S19": Scenario(
        hazard="a write is reported as having changed nothing, but a delayed copy of it takes effect",
        idea="writes are delayed, and arrive after their retries were answered",
        profile=dataclasses.replace(
            PROFILES["calm"],
            store=True,
            clients=5,
            readers=1,
            keys=1,
            read_percent=0,
            stray_percent=0,
            request_hold_ppm=500_000,
            hold_max_ns=400 * MS,
            client_timeout_ns=40 * MS,
            retry_percent=100,
            max_attempts=20,
            think_max_ns=100 * MS,
            # Pause between writes so that delayed duplicates can arrive. After the client's next write, the store would
            # simply reject them.
            writer_think_max_ns=600 * MS,
        ),
        breaks=(),
        operations=6_000,
    ),
    "S20": Scenario(
        hazard="followers stay ahead of a leader whose clock has stopped, so the time jumps at the next election",
        idea="the leader's machine is paused for ten seconds while a follower is down; later it hands over",
        profile=_TIMED,
        faults=(
            Fault(kind="crash", at_ns=4 * S, member=3, until_ns=30 * S),
            Fault(kind="pause", at_ns=5 * S, member=1, value=10 * S),
            Fault(kind="clock_freeze", at_ns=5 * S, member=1, until_ns=15 * S),
            Fault(kind="transfer", at_ns=17 * S, member=1, other=2),
        ),
        breaks=(GROUP_TIME_ANOMALY,),
        history=False,
        operations=None,
        until_ns=18 * S,
    ),
    "S21": Scenario(
        hazard="a member that was paused takes the time from old messages, and is elected",
        idea="a follower is paused for ten seconds just before the leader dies, and reads its last messages afterwards",
        profile=_TIMED,
        faults=(
            Fault(kind="pause", at_ns=5 * S, member=2, value=10 * S),
            Fault(kind="crash", at_ns=5_200 * MS, member=1, until_ns=30 * S),
            block(3, 2, 5 * S, 16 * S),
        ),
        breaks=(GROUP_TIME_ANOMALY,),
        history=False,
        operations=None,
        until_ns=19 * S,
    ),
    "S22": Scenario(
        hazard="a restored store issues the versions and fencing tokens of its earlier life again",
        idea="the group starts from a backup, and its first leaders crash before their first entries are durable",
        profile=dataclasses.replace(
            PROFILES["calm"],
            store=True,
            restored=True,
            began_ns=1_800_000_000 * S,
            crash_before_sync_percent=30,
            crash_every_ns=5 * S,
            step_down_every_ns=2 * S,
            down_max_ns=200 * MS,
            refused_wait_ns=200 * MS,
        ),
        breaks=(VERSION_REPEATED,),
        history=False,
        operations=3_000,
    ),
}
SCENARIOS |= GRANT_SCENARIOS | election_scenarios(_FOUNDED) | lost_disk_scenarios(_FOUNDED)

# Hazard H09 has no guard: a hypervisor stops an isolated leader's clock while the process keeps running. This scenario
# verifies that the checker reports the resulting stale read.
FROZEN_LEADER = dataclasses.replace(
    _BROKEN_LINKS,
    partition_every_ns=0,
    clock_freeze_every_ns=4 * S,
    freeze_isolates=True,
    leader_bias_percent=100,
    fault_min_ns=3 * S,
    fault_max_ns=5 * S,
)

# No guard covers this either: a follower's clock jumps further than the clock rate bound allows.
JUMPING_FOLLOWER = dataclasses.replace(
    _BROKEN_LINKS,
    clock_rate_max_ppm=10_000,
    clock_jump_max_ns=2 * S,
    clock_jump_leader_max_ns=0,
    clock_jump_every_ns=100 * MS,
    leader_bias_percent=-50,
)
