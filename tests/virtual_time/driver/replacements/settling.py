"""The rules that must hold once the faults have ended: the group becomes complete by itself, and has all its data.

The manual states three exceptions, in which a replacement is slow or needs the operator. Each is recognized here by its
exact conditions, and is counted. The driver then does what the manual says, and the group must still become complete.
"""

import time
from functools import partial

from tests.virtual_time.driver.findings import Abandoned, note, violation
from tests.virtual_time.driver.replacements.history import History
from tests.virtual_time.driver.replacements.machine import Machine
from tests.virtual_time.driver.replacements.rules import count_limit
from tests.virtual_time.driver.world import seconds, wait_until

from tenure.engine._membership.replacement import MAX_A_DAY

PROMPT_S = 60
RESERVATION_S = 120
STABLE_S = 4


def missing_voters(history: History) -> list[int]:
    """Return the voters for which no running machine has current data and a leader."""
    newest_index = max(machine.disk.applied_index for machine in history.machines)
    required_index = max(history.log.index, newest_index - 2)
    missing = []
    for id in history.log.voters:
        holder = history.holder_of(id)
        if holder is None or holder.disk.applied_index < required_index or not holder.engine.leader:
            missing.append(id)
    return missing


def is_complete(history: History) -> bool:
    is_changing = history.log.is_joint or history.successors()
    return history.leader() is not None and not is_changing and not missing_voters(history)


def becomes_complete(history: History, timeout_s: float) -> bool:
    deadline_s = seconds() + timeout_s
    stable_s = 0
    while stable_s < STABLE_S and (stable_s or seconds() < deadline_s):
        time.sleep(1)
        restart_strays_that_vote(history)
        stable_s = stable_s + 1 if is_complete(history) else 0
    return stable_s > 0


def restart_strays_that_vote(history: History) -> None:
    """The operator keeps a stray that has taken a voter's place."""
    for machine in history.machines:
        id = machine.disk.member_id
        if machine.is_stray and id in history.log.voters and not history.holder_of(id):
            machine.is_retired = False
            machine.start()


# ---- the stated limits


def ran_beside(old: Machine, other: Machine, id: int) -> bool:
    """Whether `other` used the id in the last two minutes of `old`. That may have been in the previous episode."""
    if other is old or other.first_started_s is None or id not in (other.configured_id, other.disk.adopted_id):
        return False
    return other.first_started_s < old.stopped_s and (other.is_on or other.stopped_s > old.stopped_s - RESERVATION_S)


def may_wait_for_reservation(history: History, voter: int) -> bool:
    """Whether the voter's new machine has another address, and the leader has a reason to reserve the id.

    The leader reserves it if it has seen the old machine run beside a rival, or has never heard the old machine.
    """
    leader = history.leader()
    old_machines = [machine for machine in history.machines if machine.disk.member_id == voter]
    rivals = [machine for machine in history.rules.claimants[voter] if machine not in old_machines]
    if leader is None or all(rival.is_retired for rival in rivals):
        return False
    for old in old_machines or history.wiped_holders_of(voter):
        has_other_address = any(rival is not old for rival in rivals)
        was_contested = any(ran_beside(old, other, voter) for other in history.machines)
        was_never_heard = leader.started_s > old.wiped_ids.get(voter, old.stopped_s) - STABLE_S
        if has_other_address and (was_contested or was_never_heard):
            return True
    return False


def says_that_it_is_out(machine: Machine) -> bool:
    """After a restart, a removed member can only report that its peers refuse it."""
    return not machine.notices().keys().isdisjoint({"removed", "refused"})


def find_abandoned_successor(history: History, voter: int) -> Machine | None:
    """Return the voter's new machine, if the old one has made the leader remove it and has then ended permanently."""
    old_machines = [machine for machine in history.machines if machine.disk.member_id == voter]
    if not old_machines or not all(old.is_retired for old in old_machines):
        return None
    for machine in history.rules.claimants[voter]:
        if machine.is_retired or machine.is_stray:
            continue
        successor = machine.disk.adopted_id
        was_removed = history.log.predecessors.get(successor) == voter and successor not in history.members()
        ran_again = any(old.stopped_s > old.started_s > machine.first_started_s for old in old_machines)
        if was_removed and ran_again and wait_until(partial(says_that_it_is_out, machine), 10):
            return machine
    return None


def is_at_daily_limit(history: History, voter: int) -> bool:
    """Whether the leader has begun as many replacements as it may, and asks the operator to replace this voter."""
    leader = history.leader()
    if leader is None or history.log.replacements_by_process[leader.number, leader.node.process] < MAX_A_DAY:
        return False
    return voter in leader.notices().get("replacements_used_up", ())


def help_within_limits(history: History, voter: int) -> bool:
    """Do what the manual tells the operator to do about a missing voter. Returns false if no limit applies."""
    if is_at_daily_limit(history, voter):
        count_limit("the daily limit of automatic replacements was reached")
        history.leader().call(lambda engine, _: engine.replace(voter, timeout=5))
        return True
    if successor := find_abandoned_successor(history, voter):
        count_limit("the old machine ran once more, so its abandoned successor needed an empty directory")
        successor.stop()
        successor.wipe()
        successor.start()
        return True
    return False


# ---- the rules


def describe(history: History) -> str:
    notices = {machine: list(machine.notices()) for machine in history.machines if machine.engine}
    log = history.log
    return f"voters {log.voters}, missing {missing_voters(history)}, learners {log.learners}, notices {notices}"


def report_incomplete_group(history: History, subject: str = "") -> None:
    if missing_voters(history) or history.leader() is None:
        violation("a voter stays missing", describe(history), subject=subject)
    else:
        violation("a learner is left over", describe(history), subject=subject)
    raise Abandoned


def settle(history: History) -> None:
    """End the faults, and require that the group becomes complete."""
    history.end_faults()
    note("THE FAULTS HAVE ENDED")
    helped = set()
    while not becomes_complete(history, PROMPT_S):
        missing = [voter for voter in missing_voters(history) if voter not in helped]
        if newly_helped := [voter for voter in missing if help_within_limits(history, voter)]:
            helped.update(newly_helped)
            continue
        is_reserved = any(may_wait_for_reservation(history, voter) for voter in missing_voters(history))
        slow_state = describe(history)
        if not becomes_complete(history, RESERVATION_S):
            if not any(help_within_limits(history, voter) for voter in missing):
                report_incomplete_group(history, "after the operator's help" if helped else "")
            helped.update(missing)
        elif is_reserved:
            count_limit("a machine at a new address waited for two minutes, because the id was reserved")
        else:
            violation("a replacement is slow although no id is reserved", slow_state)


def check_groups_agree(history: History) -> None:
    def have_same_members(engine, _) -> bool:
        memberships = [group.configuration() for group in engine.groups]
        return len({(one.voters, one.outgoing, one.learners) for one in memberships}) == 1

    running = [history.holder_of(id) for id in history.log.voters]
    if not wait_until(lambda: all(machine.call(have_same_members) for machine in running), 15):
        views = {
            machine: machine.call(lambda engine, _: [g.configuration() for g in engine.groups]) for machine in running
        }
        violation("the groups' members differ", views)


def check_writes(history: History) -> None:
    keys = list(history.acknowledged_keys)

    def find_lost(_, store) -> list[str]:
        return [key for key in keys if store.get(key, timeout=10) is None]

    lost = history.holder_of(history.log.voters[0]).call(find_lost)
    if lost != []:
        violation("an acknowledged write is lost", "the keys cannot be read" if lost is None else lost)
