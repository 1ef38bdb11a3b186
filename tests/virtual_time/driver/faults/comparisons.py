"""Faults that strike at one message of a replicated class's comparison or repair."""

import time

from tests.virtual_time.driver import world
from tests.virtual_time.driver.faults import network, operations, processes
from tests.virtual_time.driver.findings import counts, note

from tenure.engine._machines.messages import KINDS, Peers

LONGEST_WAIT_S = 6


def kill_at_once(run, victim, choices):
    processes.crash(run, victim, choices, is_power_cut=False)


def cut_power_at_once(run, victim, choices):
    processes.crash(run, victim, choices, is_power_cut=True)


STRIKES = (
    kill_at_once,
    cut_power_at_once,
    processes.restart,
    network.isolate,
    network.reset_connections,
    operations.transfer_leadership,
    operations.take_snapshot,
    operations.demote,
    operations.lose_disk,
    operations.move_member,
)
traps = {}  # by kind of message: a function that takes the sender's node and the receiver's id
send = Peers.send


def send_into_trap(peers, member, message):
    send(peers, member, message)
    if trap := traps.pop(type(message).__name__, None):
        trap(world.current_node(), member)


Peers.send = send_into_trap


def interrupt_comparison(run, victim, choices):
    """Wait for a message of one kind, and strike its sender, its receiver, or a third member."""
    kind, strike = choices.choice(list(KINDS)), choices.choice(STRIKES)

    def trap(sender_node, receiver_id):
        sender = [machine for machine in run.members if machine.number == sender_node]
        receiver = [machine for machine in run.members if machine.member_id == receiver_id]
        target = choices.choice([*sender * 2, *receiver * 2, choices.choice(run.members)])
        note(f"{strike.__name__} strikes {target.number} at a {kind}")
        counts[f"faults at a {kind}"] += 1
        run.start_fault(strike, target, choices)
        time.sleep(choices.choice([0, 0.0002, 0.002]))

    if run.deployment == "class":
        traps[kind] = trap
        world.wait_until(lambda: traps.get(kind) is not trap, LONGEST_WAIT_S)
        traps.pop(kind, None)
