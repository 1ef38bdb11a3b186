"""The rules that must hold throughout a history: which voters may be removed, and who may act as a voter.

The manual states some exceptions. Each is recognized here by its exact conditions, and is counted instead of reported.
"""

import collections

from tests.virtual_time.driver.findings import counts, note, violation
from tests.virtual_time.driver.replacements.machine import Disk, Machine
from tests.virtual_time.driver.world import seconds

RECONNECTION_S = 5  # a member that has been reachable for this long has taken its id back
ACQUAINTANCE_S = 10  # after this long, the group has seen a member and its rival side by side
RESERVATION_S = 100  # the group then keeps the id for two minutes from the member's last message


def count_limit(name: str) -> None:
    note(f"LIMIT {name}")
    counts[f"limit: {name}"] += 1


class Rules:
    """Checks each change of the membership, and each directory's progress.

    Attributes:
        claimants: for each id, the machines that have started with that id and an empty directory.
        reserved_disks: those of voters that the group has seen running beside a rival.
        twins: for a learner, the directories that already had its data when it was promoted.
        acting_disks: for each voter, the directories that have applied entries since its promotion.
    """

    def __init__(self, history) -> None:
        self.history = history
        self.claimants: dict[int, set[Machine]] = collections.defaultdict(set)
        self.reserved_disks: set[Disk] = set()
        self.twins: dict[int, set[Disk]] = {}
        self.acting_disks: dict[int, set[Disk]] = collections.defaultdict(set)

    def forget_rivals(self) -> None:
        self.claimants.clear()
        self.reserved_disks.clear()

    def on_start(self, machine: Machine) -> None:
        if machine.disk.member_id is None and self.history.has_begun:
            self.claimants[machine.engine.member_id].add(machine)

    def on_progress(self, machine: Machine) -> None:
        disk = machine.disk
        promoted_at = self.history.log.voter_since.get(disk.member_id)
        acting = self.acting_disks[disk.member_id]
        if promoted_at is None or disk.applied_index <= promoted_at + 2 or disk in acting:
            return
        acting.add(disk)
        if len(acting) == 1:
            return
        are_twins = acting <= self.twins.get(disk.member_id, set())
        strays = [other for other in self.history.machines if other.is_stray and other.disk in acting]
        if are_twins and disk.member_id in self.history.operators_learners:
            count_limit("two processes with a learner's id got data, and share its vote after `promote`")
        elif are_twins and any(stray.configured_id == disk.member_id for stray in strays):
            count_limit("a stray with the next unused id got data while the successor restarted, and shares its vote")
        else:
            violation("two directories act as one voter", acting)

    def on_membership_change(self, promoted: set[int], removed: set[int]) -> None:
        machines = self.history.machines
        for id in promoted:
            for machine in machines:
                machine.observe()
            self.twins[id] = {machine.disk for machine in machines if machine.disk.member_id == id}
        for machine in machines:
            if machine.disk.member_id in removed and not machine.is_retired and not machine.is_stray:
                self._check_removal(machine)

    def _check_removal(self, machine: Machine) -> None:
        """Check the removal of a voter whose data still exists."""
        id = machine.disk.member_id
        details = f"member {id} on {machine}"
        # A removal that is in a log cannot be withdrawn, even if it is committed only with the voter's own help.
        was_proposed_after_its_return = self.history.log.index > machine.last_index_at_start
        if not self.claimants[id]:
            violation("a voter that no process claimed is removed", details)
        elif machine.reachable_for_s() > RECONNECTION_S and was_proposed_after_its_return:
            violation("a running voter is removed", f"{details}, reachable for {machine.reachable_for_s():.0f} s")
        elif machine.disk in self.reserved_disks and seconds() - machine.stopped_s < RESERVATION_S:
            violation("a voter is removed while its id is reserved", details)
        elif any(claimant.is_stray for claimant in self.claimants[id]):
            count_limit("a stray that appeared during a reboot caught up first, and took the voter's place")
        else:
            counts["voters that were replaced as intended while their old machine was down"] += 1

    def note_reservations(self) -> None:
        """Must be called about once a second."""
        for machine in self.history.machines:
            is_voter = machine.disk.member_id in self.history.log.voters and not machine.is_stray
            if is_voter and machine.reachable_for_s() > ACQUAINTANCE_S and self._has_known_rival(machine):
                self.reserved_disks.add(machine.disk)

    def _has_known_rival(self, member: Machine) -> bool:
        for rival in self.history.machines:
            if not rival.is_stray or rival.is_retired or rival.first_started_s is None:
                continue
            # A stray that has been given a successor's id no longer claims the voter's, and so causes no reservation.
            uses_the_id = rival.disk.adopted_id == rival.configured_id
            present_for_s = seconds() - max(rival.first_started_s, rival.unreachable_until_s)
            if rival.configured_id == member.disk.member_id and uses_the_id and present_for_s > ACQUAINTANCE_S:
                return True
        return False
