"""One simulation scenario per read-grant hazard, designed to fail when the guard against that hazard is missing.

Hazard ids such as H48 refer to docs/internals/lease-safety.md.
"""

from dataclasses import replace

from tenure.sim.profile import MS, PROFILES, Profile, S
from tenure.sim.scenario import STALE_READ, WRITES_STALLED, Scenario, cut, hand_over_to_first
from tenure.sim.schedule import Fault

__all__ = ["FROZEN_HOLDER", "GRANT_SCENARIOS"]

HOLDER_LACKS_ENTRY = "the holder of a grant has not received what was applied elsewhere"
COMMIT_NOT_DURABLE = "committed without a majority of disks"
COMMITS_STALLED = "commits wait for holders of grants for too much of the time"

# The base profile has readers on every member. Pre-vote and check-quorum are off, since they could prevent elections.
_READERS = Profile(
    grants_wanted_ns=10 * S,
    pre_vote=False,
    check_quorum=False,
    clock_rate_max_ppm=0,
    clients=9,
    readers=6,
    keys=1,
    epoch_operations=300,
    lease_read_percent=100,
    read_percent=20,
    stray_percent=4,
    think_max_ns=20 * MS,
    writer_think_max_ns=40 * MS,
    client_timeout_ns=240 * MS,
)
_FIVE_MEMBERS = replace(_READERS, members=5, clients=13, readers=10)
_CUT_OFF = replace(
    _READERS,
    pre_vote=True,
    partition_every_ns=600 * MS,
    leader_bias_percent=-100,
    isolate_percent=100,
    fault_max_ns=1 * S,
)

GRANT_SCENARIOS: dict[str, Scenario] = {
    "H36": Scenario(
        hazard="a grant outlives the lease under which it was given",
        idea="the leader and one holder are cut off from three others",
        profile=replace(_FIVE_MEMBERS, probe_percent=100),
        breaks=(HOLDER_LACKS_ENTRY,),
        faults=(*hand_over_to_first(5), *(cut(5 * S, member, other) for member in (1, 2) for other in (3, 4, 5))),
        operations=None,
        until_ns=9 * S,
    ),
    "H37": Scenario(
        hazard="promises are released while a grant is valid",
        idea="a holder is cut off just before the leader hands over",
        profile=replace(_FIVE_MEMBERS, pre_vote=True, stray_percent=30),
        breaks=(HOLDER_LACKS_ENTRY,),
        faults=(
            *hand_over_to_first(5),
            Fault(kind="partition", at_ns=5 * S, member=5, until_ns=9 * S),
            Fault(kind="transfer", at_ns=5 * S + 1, member=1, other=2),
        ),
        operations=None,
        until_ns=7 * S,
    ),
    "H38": Scenario(
        hazard="a holder serves a read before applying all the entries that it has received",
        idea="state machines are slow",
        profile=replace(_READERS, apply_max_ns=10 * MS),
        breaks=(STALE_READ,),
        operations=10_000,
    ),
    "H39": Scenario(
        hazard="a grant is based on a clock reading from before a restart",
        idea="grants are delayed while their receivers reboot, and followers are cut off",
        profile=replace(_CUT_OFF, hold_ppm=100_000, crash_every_ns=1 * S, down_max_ns=100 * MS),
        breaks=(HOLDER_LACKS_ENTRY,),
    ),
    "H40": Scenario(
        hazard="a dead holder stops all writes",
        idea="followers crash",
        profile=replace(
            _READERS, pre_vote=True, crash_every_ns=3 * S, leader_bias_percent=-100, write_liveness_ns=10 * S
        ),
        breaks=(WRITES_STALLED,),
        history=False,
    ),
    "H41": Scenario(
        hazard="a member gets a grant although it lacks entries that readers have seen",
        idea="followers lose appends, and ask for grants again and again",
        profile=replace(_READERS, pre_vote=True, grants_wanted_ns=100 * MS, drop_ppm=100_000, delay_max_ns=10 * MS),
        breaks=(HOLDER_LACKS_ENTRY,),
    ),
    "H42": Scenario(
        hazard="a member votes while a grant that it gave is valid",
        idea="the lease of an idle group depends only on the grant holder, "
        "and the third member returns with a higher term",
        profile=replace(_READERS, clients=_READERS.readers),
        breaks=(HOLDER_LACKS_ENTRY,),
        history=False,
        faults=(
            *hand_over_to_first(3),
            cut(4 * S, 2, 3),
            Fault(kind="partition", at_ns=4 * S, member=2, other=1, until_ns=7 * S),
        ),
        operations=None,
        until_ns=8 * S,
    ),
    "H43": Scenario(
        hazard="a grant arrives after its holder reported giving it up",
        idea="followers want grants only briefly, and messages overtake each other",
        profile=replace(
            _READERS, pre_vote=True, grants_wanted_ns=30 * MS, hold_ppm=200_000, hold_max_ns=100 * MS, drop_ppm=50_000
        ),
        breaks=(HOLDER_LACKS_ENTRY,),
    ),
    "H44": Scenario(
        hazard="a holder is removed while its grant is valid",
        idea="members come and go",
        profile=replace(_FIVE_MEMBERS, pre_vote=True, spares=1, least_voters=3, change_every_ns=1 * S),
        breaks=(HOLDER_LACKS_ENTRY,),
    ),
    "H45": Scenario(
        hazard="a holder's report counts as an acknowledgement, although its disk hangs",
        idea="disks stall",
        profile=replace(_READERS, disk_stall_every_ns=500 * MS, leader_bias_percent=-100),
        breaks=(COMMIT_NOT_DURABLE,),
        history=False,
    ),
    "H46": Scenario(
        hazard="a flapping member repeatedly stalls writes",
        idea="followers are cut off for half a second, every second or two",
        profile=replace(
            _CUT_OFF, partition_every_ns=1500 * MS, fault_min_ns=400 * MS, fault_max_ns=500 * MS, grant_wait_percent=10
        ),
        breaks=(COMMITS_STALLED,),
        history=False,
        operations=None,
        until_ns=90 * S,
    ),
}

# Hazard H48 has no guard: a hypervisor stops an isolated grant holder's clock while the process keeps running.
FROZEN_HOLDER = replace(
    PROFILES["calm"],
    grants_wanted_ns=10 * S,
    keys=1,
    clock_freeze_every_ns=2 * S,
    freeze_isolates=True,
    leader_bias_percent=-100,
    fault_min_ns=1 * S,
)
