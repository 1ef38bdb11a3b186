"""Faults of the disk, and shortages of descriptors, threads and memory."""

import time

from tests.virtual_time.driver.world import SECOND, Step, now


def stall_disk(run, victim, choices):
    duration_ns = int(choices.duration_s() * SECOND)
    victim.node.disk_stalled_until = max(victim.node.disk_stalled_until, now() + duration_ns)
    if not victim.is_up:  # opening and closing wait for the disk
        victim.paused_ns += duration_ns
    time.sleep(duration_ns / SECOND)


def fail_every(step: Step, victim, seconds: float) -> None:
    victim.node.shortages[step] += 1
    time.sleep(seconds)
    victim.node.shortages[step] -= 1
    victim.note_lack_of_resources()


def fail_once(step: Step, victim, *, count: int, within_s: float) -> None:
    """Make the `count`th step from now fail, if it comes soon enough."""
    victim.node.countdowns[step] = count
    victim.note_lack_of_resources()
    time.sleep(within_s)
    victim.node.countdowns[step] = 0


def fill_disk(run, victim, choices):
    fail_every(Step.DISK_SPACE, victim, choices.duration_s())


def use_up_descriptors(run, victim, choices):
    fail_every(Step.DESCRIPTOR, victim, choices.duration_s())


def use_up_threads(run, victim, choices):
    fail_every(Step.THREAD, victim, choices.duration_s())


def disk_error(run, victim, choices, latest_call=30):
    fail_once(Step.DISK_ACCESS, victim, count=choices.randint(1, latest_call), within_s=3)


def fail_allocations(run, victim, choices):
    for _ in range(choices.choice([1, 5, 20])):
        fail_once(Step.ALLOCATION, victim, count=choices.randint(1, 40), within_s=0.15)
