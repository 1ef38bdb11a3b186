"""Crashes, power cuts and restarts, and second faults that interrupt the recovery."""

import time

from tests.virtual_time.driver import world
from tests.virtual_time.driver.faults import clocks, network, resources
from tests.virtual_time.driver.findings import note
from tests.virtual_time.driver.machine import Phase

CHANGES_DURING_RECOVERY = 70  # about as many changes to the disk as a member makes when it founds, joins or catches up


def crash(run, victim, choices, *, is_power_cut: bool) -> None:
    if victim.phase is not Phase.DOWN:
        note(f"kills {victim.number}")
        victim.kill(power_cut=is_power_cut)
        time.sleep(choices.downtime_s())
        run.start_if_down(victim)


def maybe_await_disk_change(victim, choices) -> None:
    """The moments between two changes to the disk are short, so a random moment would hardly ever be one."""
    if choices.random() < 0.6:
        world.await_disk_change(victim.number, choices.randint(1, 30), timeout_s=3)


def kill(run, victim, choices):
    maybe_await_disk_change(victim, choices)
    crash(run, victim, choices, is_power_cut=False)


def power_cut(run, victim, choices):
    maybe_await_disk_change(victim, choices)
    crash(run, victim, choices, is_power_cut=True)
    maybe_interrupt(run, victim, choices)


def blackout(run, victim, choices):
    for machine in run.members:
        machine.kill(power_cut=True)
    for machine in choices.sample(run.members, len(run.members)):
        time.sleep(choices.duration_s() / 3)
        run.start_if_down(machine)


def restart(run, victim, choices):
    if victim.is_up:
        run.stop([victim], graceful=choices.random() < 0.8)
        time.sleep(choices.downtime_s())
        run.start_if_down(victim)


def await_other_leader(run, former):
    """Return a new leader within milliseconds of its election, or `former` if there is none after four seconds."""
    for _ in range(1000):
        time.sleep(0.004)
        for machine in run.members:
            if machine is not former and machine.is_leader():
                return machine
    return former


def chase_leaders(run, victim, choices):
    """Strike each new leader in its first moments."""
    for _ in range(choices.randint(2, 5)):
        fault = choices.choice(
            [network.isolate, network.isolate, power_cut, clocks.pause, resources.stall_disk, restart]
        )
        note(f"chases {victim.number} with {fault.__name__}")
        run.start_fault(fault, victim, choices)
        victim = await_other_leader(run, victim)
        time.sleep(choices.choice([0, 0, 0.02, 0.2]))


def maybe_interrupt(run, recovering, choices) -> None:
    """Sometimes strike a machine, or its leader, while that machine founds the group, joins it or catches up."""

    def interrupt(run, victim, choices):
        if victim is recovering and choices.random() < 0.25:
            resources.disk_error(run, victim, choices, latest_call=CHANGES_DURING_RECOVERY)
            return
        world.await_disk_change(recovering.number, choices.randint(1, CHANGES_DURING_RECOVERY), timeout_s=3)
        if victim is recovering:
            crash(run, victim, choices, is_power_cut=choices.random() < 0.6)
        else:
            choices.choice([network.isolate, kill, clocks.pause, network.reset_connections])(run, victim, choices)

    if not run.is_gentle and choices.random() < 0.6:
        victim = recovering if choices.random() < 0.7 else run.leader() or recovering
        run.start_fault(interrupt, victim, choices)
