"""The machines of a run, and the checks of their state that the searches "random" and "steps" share."""

import contextlib
import math
import random

from tests.virtual_time.driver import threads
from tests.virtual_time.driver.calls import Call
from tests.virtual_time.driver.findings import Abandoned, all_stacks, counts, events, note, violation
from tests.virtual_time.driver.machine import Machine, Phase
from tests.virtual_time.driver.world import wait_until

import tenure
from tenure import errors
from tenure.engine import State

# "open" uses `tenure.open`, which reopens a failed member by itself. "engine" and "groups" use a `NativeEngine` with
# one and three groups, "served" has three groups behind `tenure.connect`, and "class" uses `Replicated`.
DEPLOYMENTS = ("open", "engine", "groups", "served", "class")
QUERY_ERRORS = (errors.TenureError, MemoryError)  # the member may lack memory for its answer


class Cluster:
    """The base class of runs.

    Attributes:
        machines: all machines that have not been retired.
        members: those of them that should be voters.
        calm_at: the time from which all calls must succeed.
        voters_before_change: the voters before a membership change that must still take effect.
        replaceable_directories: those of members that may get a new id, because they lost their data.
        may_differ: whether the calls make the members of a replicated class differ.
    """

    max_lag_entries = 30  # of a healthy member
    cancel_chance = 0.0
    read_mostly = ()  # of the remote clients
    has_admin_endpoints = may_differ = False

    def __init__(self, choices: random.Random, deployment: str, voter_count: int) -> None:
        self.random = choices
        self.deployment = deployment
        self.sufficient_timeout_s = 2.0  # without faults, a call with this timeout must not fail
        self.voter_count = voter_count
        self.machines: list[Machine] = []
        self.members: list[Machine] = []
        self.workloads = []
        self.settings = {}
        self.read_modes = ["lease"]
        self.calm_at = math.inf
        self.is_ending = False
        self.voters_before_change = None
        self.replaceable_directories: set[str] = set()

    def mean_pause_s(self) -> float:
        """Return how long clients should rest between two calls, on average."""
        raise NotImplementedError

    def start_clients(self, machine: Machine) -> None:
        """Called on a machine that has just opened its store."""
        raise NotImplementedError

    def configure(self, machine: Machine) -> None:
        machine.peers = {member.member_id: member.address for member in self.members}
        machine.config = tenure.Config(reads=self.random.choice(self.read_modes), **self.settings)

    def start_if_down(self, machine: Machine) -> None:
        if machine.phase is Phase.DOWN and machine in self.machines:
            note(f"starts {machine.number}")
            machine.start()

    def start_all(self) -> None:
        for machine in self.machines:
            self.start_if_down(machine)

    # ---- observing

    def leader(self) -> Machine | None:
        leaders = [machine for machine in self.members if machine.is_leader()]
        return max(leaders, key=lambda machine: machine.engine.applied_index, default=None)

    def membership(self):
        """Return the leader's view of the membership, or None."""
        if leader := self.leader():
            with contextlib.suppress(*QUERY_ERRORS):
                return leader.engine.configuration()
        return None

    def complete_membership(self):
        """Return the membership if its members are exactly our machines, and all are voters. Otherwise return None."""
        membership = self.membership()
        if membership is None or membership.joint or membership.learners:
            return None
        if not all(machine.is_up for machine in self.members) or membership.voters == self.voters_before_change:
            return None
        listed = {(member.id, member.address) for member in membership.members}
        running = {(machine.engine.member_id, machine.address) for machine in self.members}
        if listed != running or len(listed) != self.voter_count:
            return None
        return (
            membership if self.deployment == "served" or self._have_other_groups_followed(membership.voters) else None
        )

    def _have_other_groups_followed(self, voters) -> bool:
        """They follow the first group after about a second. Until then, they cannot afford to lose another disk."""
        groups = [group for machine in self.members for group in machine.engine.groups[1:]]
        try:
            memberships = [group.configuration() for group in groups]
        except QUERY_ERRORS:
            return False
        return all(membership.voters == voters and not membership.joint for membership in memberships)

    def is_healthy(self) -> bool:
        """Whether the membership is complete, and every member has caught up in every group."""
        if not self.complete_membership() or not all(machine.is_up for machine in self.members):
            return False
        for replicas in zip(*[machine.engine.groups for machine in self.members], strict=True):
            indexes = [replica.applied_index for replica in replicas]
            if max(indexes) - min(indexes) >= self.max_lag_entries:
                return False
            if any(replica.state not in (State.LEADER, State.FOLLOWER) for replica in replicas):
                return False
        return True

    def describe(self) -> str:
        lines = [str(self.membership())]
        for machine in list(self.members):
            lines.append(f"node {machine.number} is {machine.phase.name.lower()}")
            for group in machine.engine.groups if machine.is_up else ():
                with contextlib.suppress(*QUERY_ERRORS):
                    lines.append(f"  {describe_status(group.status())}")
        return "\n".join(lines)

    # ---- checking

    def check_failed_call(self, call: Call) -> None:
        """Called when a call has failed because the store was unavailable."""
        if call.machine.is_up and call.began > self.calm_at and call.timeout >= self.sufficient_timeout_s:
            violation("a call fails long after the faults", call.error, subject=type(call.error).__name__)

    def check_failed_member(self, machine: Machine) -> None:
        if not machine.may_fail():
            violation("a member has failed without a fault", f"node {machine.number}")

    def expect_health(self, when: str, timeout_s: float) -> None:
        if not wait_until(self.is_healthy, timeout_s):
            violation("the group does not recover", self.describe(), subject=when)
            raise Abandoned

    def check_and_stop(self) -> None:
        """Make the final checks. The group must be healthy, and its clients must have ended."""
        for machine in self.members:
            has_new_id = machine.engine.member_id != machine.member_id
            if has_new_id and machine.directory not in self.replaceable_directories:
                violation("a member with an intact disk was replaced", self.describe())
        self._check_data()
        for machine in self.members:
            status = machine.engine.status()
            if status.last_index - status.first_index > 6 * self.settings["snapshot_every"] + 200:
                violation("a log is not compacted", self.describe())
            counts["snapshots installed"] += status.counters["snapshots_installed"]
            counts["elections won"] += status.counters["elections_won"]
        self.stop(self.machines)

    def _check_data(self) -> None:
        is_class = self.deployment == "class"
        for workload in self.workloads:
            for machine in self.members if is_class else [self.random.choice(self.members)]:
                threads.run_on(machine.number, workload.check, machine.api)
        if not wait_until(self._have_equal_objects if is_class else self._have_equal_states, 60 if is_class else 20):
            violation("the members' states differ", self.describe())
        if not self.may_differ and (alarms := events.keys() & {"states_differ", "not_repaired"}):
            violation("equal members have raised an alarm", events[min(alarms)])
        counts["repairs reported"] += "states_differ" in events

    def _have_equal_objects(self) -> bool:
        states = [dict(vars(machine.engine.state_machine.owner)) for machine in self.members]
        if "Ledger.scribbles" in events.get("not_repaired", ""):  # a read has changed it right after a repair
            states = [state | {"scribbles": None} for state in states]
        return all(other == states[0] for other in states)

    def _have_equal_states(self) -> bool:
        hashes = [[group.state_machine.state_hash for group in machine.engine.groups] for machine in self.members]
        return all(other == hashes[0] for other in hashes)

    def stop(self, machines: list[Machine], *, graceful: bool = True) -> None:
        """Close these machines' stores, and wait until their processes have ended."""
        for machine in machines:
            if machine.is_up:
                machine.begin_stopping(graceful=graceful)
        if not wait_until(lambda: all(machine.phase is not Phase.STOPPING for machine in machines), 200):
            violation("close never ends", all_stacks())


def describe_status(status) -> str:
    # The driver's clocks differ from the member's, which causes a false notice about the clock.
    notices = [notice.message for notice in status.notices if notice.code != "clock"]
    return (
        f"id {status.member_id}, {status.state.value}, term {status.term}, leader {status.leader}, "
        f"applied {status.applied_index}, log {status.first_index} to {status.last_index}, notices {notices}"
    )
