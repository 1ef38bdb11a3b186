"""What happens to a voter. A history has one or two episodes, and the group must settle after each.

An episode takes the history, the voter's machine and its choices. A *stray* is an empty machine that was given a
member's id by mistake.
"""

import random
import time

from tests.virtual_time.driver.findings import counts, note
from tests.virtual_time.driver.replacements import settling
from tests.virtual_time.driver.replacements.disturbances import disturb
from tests.virtual_time.driver.replacements.history import BALLAST_SIZES, History
from tests.virtual_time.driver.replacements.machine import Machine
from tests.virtual_time.driver.request import Request
from tests.virtual_time.driver.world import wait_until

from tenure.engine._membership.replacement import MAX_A_DAY

FIRST_LEARNER_ID = 50  # far above the ids that successors get


def wait_for_operator(choices: random.Random) -> None:
    time.sleep(choices.choice([0.05, 2, 10]))


def coin(choices: random.Random) -> bool:
    return choices.random() < 0.5


# ---- lost disks and machines


def lost_disk(history, old, choices) -> Machine:
    old.stop(power_cut=coin(choices))
    old.wipe()
    history.maybe_slow_down(old, choices)
    wait_for_operator(choices)
    old.start()
    disturb(history, old, choices)
    return old


def new_machine_after(history, old, choices) -> Machine:
    """The new machine starts after the old one has ended."""
    new = history.add_machine(old.disk.member_id, choices)
    old.retire(power_cut=coin(choices))
    wait_for_operator(choices)
    history.deploy(new, choices)
    disturb(history, new, choices)
    return new


def new_machine_before(history, old, choices) -> None:
    """The new machine starts while the old one still runs."""
    new = history.add_machine(old.disk.member_id, choices)
    history.deploy(new, choices)
    time.sleep(choices.uniform(1, 10))
    old.retire(power_cut=coin(choices))
    time.sleep(choices.choice([0, 115]))  # the id's reservation ends after 120 s
    disturb(history, new, choices)
    time.sleep(choices.uniform(0, 10))
    if coin(choices):
        history.at_leader(lambda engine, _: engine.replace(new.configured_id, timeout=2))


def old_machine_runs_again(history, old, choices) -> None:
    """The old machine runs once more before it ends permanently."""
    new = history.add_machine(old.disk.member_id, choices)
    old.stop(power_cut=True)
    history.deploy(new, choices)
    time.sleep(choices.uniform(2, 16))
    old.start()
    time.sleep(choices.uniform(0.1, 4))
    old.retire()


def any_loss(history, old, choices) -> Machine:
    return choices.choice([lost_disk, new_machine_after])(history, old, choices)


def lost_twice(history, old, choices) -> None:
    """The successor loses its disk or its machine too, usually before it votes."""
    id = old.disk.member_id
    successor = any_loss(history, old, choices)
    wait_until(history.successors, 15)
    time.sleep(choices.choice([0.1, 1, 4]) * choices.random())
    if id in history.log.voters and coin(choices):
        successor.retire()
        wait_for_operator(choices)
        if id not in history.log.voters:  # the successor was promoted at the last moment
            id = successor.disk.member_id or max(history.log.voters)
        history.add_machine(id, choices).start()
    else:
        successor.stop()
        successor.wipe()
        wait_for_operator(choices)
        successor.start()


def two_at_once(history, old, choices) -> None:
    """Only a group of five can afford the second loss."""
    if len(history.log.voters) >= 5:
        other_id = choices.choice([id for id in history.log.voters if id != old.disk.member_id])
        history.start_fault(any_loss, history, history.holder_of(other_id), random.Random(choices.random()))
        time.sleep(choices.choice([0, 1, 6]))
    any_loss(history, old, choices)


def repeated_losses(history, _, choices) -> None:
    """Followers lose their disks one after the other, until the leader has reached its daily limit."""
    for _ in range(MAX_A_DAY + 1):
        settling.settle(history)
        holders = [history.holder_of(id) for id in history.log.voters]
        follower = choices.choice([machine for machine in holders if not machine.is_leader()])
        follower.stop()
        follower.wipe()
        follower.start()


# ---- strays


def maybe_stop_stray(history, stray, choices) -> None:
    if coin(choices) and stray.disk.member_id not in history.log.voters:
        stray.retire(power_cut=False)


def stray_beside_member(history, member, choices) -> None:
    stray = history.add_machine(member.disk.member_id, choices, is_stray=True)
    history.deploy(stray, choices)
    time.sleep(12)
    disturb(history, stray, choices)
    for _ in range(choices.choice([1, 2])):
        member.reboot(choices.choice([0.5, 4, 20, 40]), power_cut=coin(choices))
        time.sleep(choices.uniform(1, 12))
    maybe_stop_stray(history, stray, choices)


def stray_during_reboot(history, member, choices) -> None:
    stray = history.add_machine(member.disk.member_id, choices, is_stray=True)
    history.start_fault(member.reboot, choices.uniform(4, 16), power_cut=coin(choices))
    time.sleep(choices.uniform(0, 2))
    history.deploy(stray, choices)
    disturb(history, stray, choices)
    if choices.random() < 0.4:  # the member will be slow to catch up, too
        time.sleep(2)
        history.write_ballast(BALLAST_SIZES)
        member.limit_incoming_rate(choices.choice([4_000, 8_000]))
    wait_until(lambda: member.is_on, 30)
    time.sleep(choices.uniform(2, 30))
    if choices.random() < 0.4:
        history.start_fault(stray.reboot, choices.uniform(1, 15))
        member.reboot(choices.uniform(4, 30), power_cut=True)
    maybe_stop_stray(history, stray, choices)


def stray_with_successors_id(history, old, choices) -> None:
    """The operator prepares a further machine with the next id, but the leader gives that id to a successor."""
    stray = history.add_machine(max(history.members()) + 1, choices, is_stray=True)
    new = any_loss(history, old, choices)
    time.sleep(choices.uniform(0, 10))
    stray.start()
    time.sleep(choices.uniform(10, 30))
    new.reboot(8)
    time.sleep(6)
    maybe_stop_stray(history, stray, choices)


# ---- the operator's own learners


def add_learner(history, choices) -> Machine:
    id = max(FIRST_LEARNER_ID, max(history.log.voter_since | history.log.predecessors) + 10)
    id += 10 * len(history.operators_learners)
    learner = history.add_machine(id, choices)
    learner.start()
    history.operators_learners.add(id)
    while id not in history.log.learners:
        history.at_leader(lambda engine, _: engine.add_learner(id, learner.address, timeout=8))
        time.sleep(0.5)
    wait_until(lambda: learner.disk.applied_index >= history.log.index, 60)
    return learner


def stray_with_learners_id(history, _, choices) -> None:
    learner = add_learner(history, choices)
    id = learner.configured_id
    stray = history.add_machine(id, choices, is_stray=True)
    stray.start()
    time.sleep(8)
    disturb(history, learner, choices)
    time.sleep(25)
    if choices.random() < 0.3:  # one of the two is down during the promotion
        history.start_fault(choices.choice([learner, stray]).reboot, 14)
        time.sleep(10)
    history.at_leader(lambda engine, _: engine.promote(id, timeout=5))
    time.sleep(8)
    if holder := history.holder_of(id):
        holder.reboot(8)
    time.sleep(8)


def learner_takes_voters_address(history, voter, choices) -> None:
    """Two containers get each other's addresses in a restart, and the voter's starts late."""
    learner = add_learner(history, choices)
    time.sleep(2)
    for machine in history.running_machines() if coin(choices) else [learner, voter]:
        machine.stop()
    learner.disk, voter.disk = voter.disk, learner.disk
    learner.peers, voter.peers = voter.peers, learner.peers
    learner.configured_id, voter.configured_id = voter.configured_id, learner.configured_id
    learner, voter = voter, learner
    for machine in history.machines:
        if machine is not voter:
            machine.start()
    disturb(history, learner, choices)
    time.sleep(choices.choice([1, 6, 25]))
    voter.start()


EPISODES = (
    *[lost_disk] * 3,
    *[new_machine_after] * 4,
    new_machine_before,
    old_machine_runs_again,
    *[lost_twice] * 3,
    two_at_once,
    repeated_losses,
    *[stray_beside_member] * 2,
    *[stray_during_reboot] * 4,
    stray_with_successors_id,
    stray_with_learners_id,
    learner_takes_voters_address,
)


def run(request: Request) -> None:
    request.check_names(EPISODES)
    history = History(request)
    history.found_group()
    for number in range(history.random.choice([1, 1, 2])):
        choices = random.Random(f"{request.seed} episode {number}")
        episode = choices.choice(request.narrow(EPISODES))
        victim = history.holder_of(choices.choice(history.log.voters))
        if choices.random() < 0.3:
            victim = history.leader() or victim
        note(
            f"EPISODE {episode.__name__} of {victim}, with voters {history.log.voters} in {history.group_count} groups"
        )
        counts["episodes"] += 1
        episode(history, victim, choices)
        settling.settle(history)
        history.tidy_up()
    settling.check_groups_agree(history)
    settling.check_writes(history)
    counts["replacements begun"] += history.log.replacements_by_process.total()
    counts["writes acknowledged"] += len(history.acknowledged_keys)
