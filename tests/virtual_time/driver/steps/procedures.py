"""The rare procedures. Each prepares a group, calls `trial.arm` with the machine to strike, and sets things going."""

import time
from functools import partial

from tests.virtual_time.driver import threads
from tests.virtual_time.driver.calls import Call
from tests.virtual_time.driver.clients import Client
from tests.virtual_time.driver.ledger import Ledger
from tests.virtual_time.driver.request import Request
from tests.virtual_time.driver.steps import backups, repairs
from tests.virtual_time.driver.steps.faults import FAULTS
from tests.virtual_time.driver.steps.host import Host
from tests.virtual_time.driver.steps.trial import Trial
from tests.virtual_time.driver.workloads.cross_group import Transfers
from tests.virtual_time.driver.world import SECOND, Step, now, wait_until

from tenure._api.waits import run_blocking
from tenure.engine import Change, MemberChange


def found(trial: Trial) -> None:
    # A founder that has stored no entry yet may be given a new id.
    trial.replaceable_directories.update(host.directory for host in trial.members)
    trial.arm(trial.members[0])
    trial.start_all()


def restart(trial: Trial) -> None:
    victim = trial.start_with_data()
    trial.stop([victim])
    trial.arm(victim)
    victim.start()


def close(trial: Trial) -> None:
    trial.start_with_data()
    leader = trial.leader()
    trial.arm(leader)
    trial.stop([leader])
    trial.disarm()


def serve(trial: Trial) -> None:
    """Not a rare procedure, but its failures are rare: a leader takes writes from each member."""
    trial.start_with_data()
    trial.arm(trial.leader())
    for host in trial.members:
        trial.write(host, count=4)


def commit_over_groups(trial: Trial) -> None:
    """A leader coordinates transfers between groups, so a crash also leaves its own commit unfinished."""
    trial.start_with_data()
    trial.workloads.append(bank := Transfers(trial))
    client = Client(victim := trial.leader(), seed=1, is_async=False)
    trial.arm(victim)
    for _ in range(3):
        if victim.api is client.api:
            threads.run_on(victim.number, run_blocking, bank.transfer(client, bank.ACCOUNTS))
    del client  # it would keep the engine of a member that closes meanwhile
    time.sleep(3.3)  # the decisions are forgotten meanwhile


def take_snapshot(trial: Trial) -> None:
    victim = trial.start_with_data()
    trial.insist("take_snapshot", at=victim)
    trial.write(victim)
    trial.arm(victim)
    trial.insist("take_snapshot", at=victim)
    time.sleep(0.3)  # old files are deleted in the background


def install_snapshot(trial: Trial) -> None:
    lagging = trial.start_with_data()
    trial.stop([lagging])
    time.sleep(2.5)  # the leader keeps its log for a member that was active recently
    trial.write(trial.leader(), count=100, size=100)
    trial.arm(lagging)
    lagging.start()
    assert wait_until(lambda: trial.has_struck() or lagging.has_installed_snapshots(), 30)


def reopen(trial: Trial) -> None:
    """`tenure.open` reopens a member whose disk was full."""
    victim = trial.start_with_data()
    is_disk_fault = trial.fault.step in (Step.DISK_CHANGE, Step.DISK_SPACE, Step.DISK_ACCESS)
    victim.node.shortages[Step.DISK_SPACE] = 1
    victim.note_lack_of_resources()
    if not is_disk_fault:  # so that it can also strike while the member fails
        trial.arm(victim)
    trial.write(trial.leader(), until=victim.has_failed)
    victim.node.shortages[Step.DISK_SPACE] = 0
    if is_disk_fault:
        trial.arm(victim)


def add_member(trial: Trial, *, strikes_leader: bool) -> None:
    trial.start_with_data()
    new = trial.add_host()
    trial.arm(trial.leader() if strikes_leader else new)
    new.start()
    trial.insist("add_learner", new.member_id, new.address, is_done=lambda group: group.member(new.member_id))
    trial.insist("promote", new.member_id, is_done=lambda group: new.member_id in group.voters)


def join(trial: Trial) -> None:
    add_member(trial, strikes_leader=False)


def admit(trial: Trial) -> None:
    add_member(trial, strikes_leader=True)


def remove_member(trial: Trial, leaving) -> None:
    trial.arm(trial.leader())
    trial.insist("remove", leaving.member_id, is_done=lambda group: not group.member(leaving.member_id))
    trial.members.remove(leaving)
    trial.voter_count -= 1


def remove_follower(trial: Trial) -> None:
    remove_member(trial, trial.start_with_data())


def remove_leader(trial: Trial) -> None:
    trial.start_with_data()
    remove_member(trial, trial.leader())


def demote_leader(trial: Trial) -> None:
    """The leader becomes a learner, and then a voter again."""
    trial.start_with_data()
    leader = trial.leader()
    trial.arm(leader)
    trial.insist("demote", leader.member_id, is_done=lambda group: leader.member_id not in group.voters)
    trial.insist("promote", leader.member_id, is_done=lambda group: leader.member_id in group.voters)


def replace_disk(trial: Trial, *, strikes_leader: bool) -> None:
    follower = trial.start_with_data()
    trial.voters_before_change = trial.membership().voters
    follower.lose_disk()
    trial.arm(trial.leader() if strikes_leader else follower)
    follower.start()


def rejoin(trial: Trial) -> None:
    replace_disk(trial, strikes_leader=False)


def replace(trial: Trial) -> None:
    replace_disk(trial, strikes_leader=True)


def call_failing_command(trial: Trial, host: Host) -> None:
    trial.workload.failing_tokens.add(token := b"failing;")
    if host.is_up:
        with Call(host, "add_and_fail", 10):
            host.api.call(Ledger.add_and_fail, token)


def roll_back(trial: Trial) -> None:
    """A command of a replicated class raises, so each member restores its snapshot and replays the log."""
    victim = trial.start_with_data()
    trial.insist("take_snapshot", at=victim)
    trial.write(victim, count=3)
    trial.arm(victim)
    threads.run_on(victim.number, partial(call_failing_command, trial, victim))
    trial.write(victim, count=2)


def demote_between_failing_commands(trial: Trial, count: int) -> None:
    """Log a command that raises, the demotion of `count` members and another such command, before any is applied."""
    trial.start_with_data()
    leader = trial.leader()
    ids = [host.member_id for host in sorted(trial.members, key=Host.is_leader, reverse=True)[:count]]
    changes = [MemberChange(Change.DEMOTE, id) for id in ids]
    trial.arm(leader)
    for host in trial.members:
        host.node.disk_stalled_until = now() + SECOND // 10
    threads.spawn(leader.number, partial(call_failing_command, trial, leader))
    time.sleep(0.02)
    threads.in_background(partial(leader.operate, "change_members", changes))
    time.sleep(0.02)
    threads.spawn(leader.number, partial(call_failing_command, trial, leader))
    time.sleep(12)
    for id in ids:
        trial.insist("promote", id, is_done=lambda group, id=id: id in group.voters)


def demote_one_in_rollback(trial: Trial) -> None:
    demote_between_failing_commands(trial, 1)


def demote_two_in_rollback(trial: Trial) -> None:
    demote_between_failing_commands(trial, 2)


# Each procedure with a deployment and a number of founders. In a group of one, no other member can hide a loss.
SCENARIOS = {
    f"{procedure.__name__}-{deployment}-{size}": (procedure, deployment, size)
    for procedure, deployment, size in [
        (found, "open", 1),
        (found, "open", 2),
        (found, "open", 3),
        (found, "class", 1),
        (found, "groups", 1),
        (found, "groups", 3),
        (restart, "open", 1),
        (restart, "open", 3),
        (restart, "class", 1),
        (close, "open", 1),
        (close, "open", 3),
        (close, "class", 1),
        (serve, "open", 3),
        (commit_over_groups, "groups", 1),
        (commit_over_groups, "groups", 3),
        (take_snapshot, "open", 1),
        (take_snapshot, "class", 1),
        (install_snapshot, "open", 3),
        (install_snapshot, "class", 3),
        (install_snapshot, "groups", 3),
        (reopen, "open", 1),
        (reopen, "open", 3),
        (join, "open", 2),
        (admit, "open", 2),
        (remove_follower, "open", 3),
        (remove_leader, "open", 3),
        (remove_leader, "groups", 3),
        (demote_leader, "open", 3),
        (rejoin, "open", 3),
        (replace, "open", 3),
        (roll_back, "class", 1),
        (roll_back, "class", 3),
        (demote_one_in_rollback, "class", 2),
        (demote_one_in_rollback, "class", 3),
        (demote_two_in_rollback, "class", 3),
        (repairs.repair_follower, "class", 3),
        (repairs.repair_leader, "class", 3),
        (repairs.repair_leader, "class", 5),
        (repairs.donate, "class", 3),
        (repairs.repair_stuck_follower, "class", 3),
        (backups.send_backup, "open", 1),
        (backups.send_backup, "class", 1),
        (backups.save_backup, "open", 1),
        (backups.restore_backup, "open", 1),
        (backups.restore_backup, "class", 1),
        (backups.start_restored, "open", 1),
        (backups.recover, "open", 1),
    ]
}


def list_series() -> list[str]:
    names = []
    for scenario, (_, _, size) in SCENARIOS.items():
        names += [f"{scenario}/{name}" for name, fault in FAULTS.items() if size > 1 or not fault.strikes_all_members]
    return names


def run(request: Request) -> None:
    scenario, fault = request.series.split("/")
    procedure, deployment, size = SCENARIOS[scenario]
    Trial(request.seed, deployment, size, FAULTS[fault]).run(procedure)
