"""Faults that strike while a machine is being replaced. Each takes the history, the new machine and its choices."""

import random
import time

from tests.virtual_time.driver import world
from tests.virtual_time.driver.faults.network import cut_links
from tests.virtual_time.driver.findings import note
from tests.virtual_time.driver.replacements.history import History
from tests.virtual_time.driver.replacements.machine import Machine
from tests.virtual_time.driver.world import seconds, wait_until

TCP_RECOVERY_S = 10  # how long retransmissions may take to resume after a cut


def choose_downtime_s(choices: random.Random) -> float:
    return choices.choice([0.1, 1, 4, 15])


def reboot(machine: Machine | None, choices: random.Random) -> None:
    if machine is not None:
        machine.reboot(choose_downtime_s(choices), power_cut=choices.random() < 0.5)


def other_members(history: History, new: Machine) -> list[Machine]:
    return [machine for machine in history.running_machines() if machine is not new and not machine.is_stray]


def reboot_leader(history, new, choices):
    reboot(history.leader(), choices)


def reboot_other_member(history, new, choices):
    if others := other_members(history, new):
        reboot(choices.choice(others), choices)


def reboot_new_machine(history, new, choices):
    reboot(new, choices)


def reboot_new_machine_between_writes(history, new, choices):
    """This can strike just after the machine has stored its new id."""
    world.await_disk_change(new.number, choices.randint(1, 12), timeout_s=1)
    reboot(new, choices)


def reboot_all(history, new, choices):
    power_cut = choices.random() < 0.5
    for machine in history.running_machines():
        history.start_fault(machine.reboot, choices.uniform(0.5, 6), power_cut=power_cut)


def transfer_leadership(history, new, choices):
    history.at_leader(lambda engine, _: engine.transfer_leadership(timeout=3))


def cut_off(history, new, choices):
    victim = choices.choice([history.leader(), new, *other_members(history, new)[:1]])
    if victim is None:
        return
    duration_s = choose_downtime_s(choices)
    victim.unreachable_until_s = seconds() + duration_s + TCP_RECOVERY_S
    outgoing = [(victim.number, machine.number) for machine in history.machines if machine is not victim]
    cut_links(outgoing + [(receiver, sender) for sender, receiver in outgoing], duration_s)


DISTURBANCES = (
    *[reboot_leader] * 2,
    *[reboot_new_machine] * 2,
    reboot_new_machine_between_writes,
    reboot_other_member,
    reboot_all,
    transfer_leadership,
    cut_off,
)


def disturb_once(history: History, new: Machine, choices: random.Random) -> None:
    """Wait for a while, or until a successor has been added, and then strike."""
    disturbance = choices.choice(DISTURBANCES)
    if disturbance is reboot_new_machine_between_writes:
        deadline_s = seconds() + 15
        while not history.successors() and seconds() < deadline_s:
            time.sleep(0.01)
    elif choices.random() < 0.7:
        wait_until(history.successors, 15)
        time.sleep(choices.choice([0, 0.1, 0.5, 3, 8]) * choices.random())
    else:
        time.sleep(choices.uniform(0, 15))
    note(f"DISTURBANCE {disturbance.__name__}")
    disturbance(history, new, choices)


def disturb(history: History, new: Machine, choices: random.Random) -> None:
    """Start up to three disturbances in the background."""
    for _ in range(choices.choice([0, 1, 1, 2, 3])):
        own_choices = random.Random(choices.random())
        if history.request.faults != "none":
            history.start_fault(disturb_once, history, new, own_choices)
