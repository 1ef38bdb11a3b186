"""The repairs of a replicated class. Members are made to differ, and `Trial` requires that they end up equal."""

import time

from tests.virtual_time.driver import threads
from tests.virtual_time.driver.calls import Call
from tests.virtual_time.driver.ledger import Ledger
from tests.virtual_time.driver.steps.host import Host
from tests.virtual_time.driver.steps.trial import Trial


def call(host: Host, command, *arguments) -> None:
    def run() -> None:
        with Call(host, command.__name__, 10):
            host.api.call(command, *arguments)

    if host.is_up:
        threads.run_on(host.number, run)


def differ(trial: Trial, choose_victim, make_call) -> None:
    follower = trial.start_with_data()
    leader, trial.may_differ = trial.leader(), True
    time.sleep(2)  # the members are found equal first
    victim = choose_victim(leader, follower)
    trial.arm(victim)
    make_call(leader, victim)
    for _ in range(4):
        time.sleep(0.5)
        trial.write(leader, count=1, size=0)


def single_out(leader: Host, victim: Host) -> None:
    call(leader, Ledger.single_out, victim.number)


def stamp(leader: Host, victim: Host) -> None:
    call(leader, Ledger.stamp)


def single_out_and_fail(leader: Host, victim: Host) -> None:
    call(leader, Ledger.single_out, victim.number)
    call(leader, Ledger.fail_if_singled_out)


def repair_follower(trial: Trial) -> None:
    differ(trial, lambda _, follower: follower, single_out)


def repair_leader(trial: Trial) -> None:
    differ(trial, lambda leader, _: leader, single_out)


def donate(trial: Trial) -> None:
    """All members differ, so the leader sends its state to the others."""
    differ(trial, lambda leader, _: leader, stamp)


def repair_stuck_follower(trial: Trial) -> None:
    """A command raises on one follower only."""
    differ(trial, lambda _, follower: follower, single_out_and_fail)
