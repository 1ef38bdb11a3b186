"""Faults of links and connections."""

import itertools
import time

from tests.virtual_time.driver import world
from tests.virtual_time.driver.findings import note
from tests.virtual_time.driver.world import SECOND


def cut_links(pairs: list[tuple[int, int]], seconds: float) -> None:
    """Cut the link from the first to the second node of each pair."""
    note(f"cuts {pairs}")
    for sender, receiver in pairs:
        world.links[sender][receiver].cuts += 1
    time.sleep(seconds)
    for sender, receiver in pairs:
        world.links[sender][receiver].cuts -= 1


def isolate(run, victim, choices):
    """Cut the victim off from the members or from all machines, in one or both directions."""
    others = [machine.number for machine in choices.choice([run.members, run.machines]) if machine is not victim]
    outgoing = [(victim.number, other) for other in others]
    incoming = [(other, victim.number) for other in others]
    cut_links(choices.choice([incoming, outgoing, incoming + outgoing, incoming + outgoing]), choices.duration_s())


def cut_link(run, victim, choices):
    others = [machine for machine in run.machines if machine is not victim]
    if others:
        other = choices.choice(others)
        run.excuse(other, 20)
        directions = [(victim.number, other.number), (other.number, victim.number)]
        cut_links(choices.sample(directions, choices.randint(1, 2)), choices.duration_s())


def partition(run, victim, choices):
    nodes = [machine.number for machine in run.machines]
    side = {victim.number} | {node for node in nodes if choices.random() < 0.3}
    pairs = [(one, other) for one, other in itertools.permutations(nodes, 2) if (one in side) != (other in side)]
    cut_links(pairs, choices.duration_s())


def slow_links(run, victim, choices):
    links = []
    for machine in run.machines:
        if machine is not victim:
            links += [world.links[victim.number][machine.number], world.links[machine.number][victim.number]]
    slowed = [link for link in links if choices.random() < 0.6]
    delay_s = choices.choice([0.02, 0.15, 0.6, 1.5])
    note(f"delays {len(slowed)} links by {delay_s} s")
    duration_s = choices.duration_s()
    if delay_s > 0.1 and victim.is_leader():  # it can stay the leader, and a call may take several round trips
        for machine in run.machines:
            run.excuse(machine, duration_s + 5)
    for link in slowed:
        link.delay_ns += int(delay_s * SECOND)
    time.sleep(duration_s)
    for link in slowed:
        link.delay_ns -= int(delay_s * SECOND)


def reset_connections(run, victim, choices):
    percent, stall_ns = 50, 0
    for _ in range(choices.choice([1, 1, 8])):
        world.with_gil.sim_disturb_connections(victim.number, percent, stall_ns)
        time.sleep(choices.uniform(0, 0.3))


def stall_connections(run, victim, choices):
    percent, stall_ns = 40, int(choices.duration_s() * SECOND)
    world.with_gil.sim_disturb_connections(victim.number, percent, stall_ns)
