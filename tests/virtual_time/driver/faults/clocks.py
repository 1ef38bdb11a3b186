"""Pauses, and jumps of the clocks."""

import time

from tests.virtual_time.driver import world
from tests.virtual_time.driver.findings import note
from tests.virtual_time.driver.world import SECOND, now


def pause(run, victim, choices):
    """Stop the victim's process, as SIGSTOP does. Its clocks keep running."""
    if victim.node.paused_until < now():
        duration_ns = int(choices.duration_s() * SECOND)
        victim.paused_ns += duration_ns
        victim.node.paused_until = now() + duration_ns
        time.sleep(duration_ns / SECOND)


def suspend_all(run, victim, choices):
    """Let all machines sleep at once, for up to two days. That costs nothing, and outlasts sessions and TTLs."""
    seconds = choices.choice([20, 400, 4000, 50_000, 170_000])
    note(f"skips {seconds} s")
    world.skip_time(seconds * SECOND)


def set_wall_clock(run, victim, choices):
    error_ns = choices.choice([-1, 1]) * choices.choice([2, 40, 4000]) * SECOND
    boot = victim.node.boot
    victim.node.wall_clock_offset += error_ns
    time.sleep(choices.duration_s())
    if victim.node.boot == boot:  # a reboot has corrected it already
        victim.node.wall_clock_offset -= error_ns
