"""Pins members to cores, so that both sides of a comparison run under the same conditions.

Three members and their caller run about a dozen threads that wake each other. A context switch on the same core takes
about a microsecond, but waking an idle core takes several microseconds, or tens in a virtual machine. Alternating
between the two clusters does not cancel out this effect, because the kernel may place each cluster's unpinned threads
differently and leave them there for seconds.
"""

import contextlib
import os
from dataclasses import dataclass
from pathlib import Path
lazy from collections.abc import Sequence


@dataclass(frozen=True, slots=True)
class Placement:
    """The cores that each member may run on. The leader is listed first."""

    name: str
    cores: tuple[frozenset[int], ...]

    def apply(self, processes: Sequence[int]) -> None:
        """Set the affinity of every thread in these processes, ignoring threads that have exited."""
        for process, cores in zip(processes, self.cores, strict=True):
            for thread in Path(f"/proc/{process}/task").iterdir():
                with contextlib.suppress(ProcessLookupError):
                    os.sched_setaffinity(int(thread.name), cores)


def available_cores() -> list[int]:
    """Return the cores that this process may use."""
    return sorted(os.sched_getaffinity(0))


def separate_cores(cores: Sequence[int], members: int) -> Placement:
    """Give the leader its own core and the followers the rest, to approximate separate machines."""
    others = cores[1:] or cores
    chosen_cores = [cores[0], *(others[i % len(others)] for i in range(members - 1))]
    return Placement("apart", tuple(frozenset({core}) for core in chosen_cores))


def single_core(cores: Sequence[int], members: int) -> Placement:
    """Put all members on one core, so that the timings exclude the cost of waking idle cores."""
    return Placement("one core", (frozenset(cores[:1]),) * members)


def any_core(cores: Sequence[int], members: int) -> Placement:
    """Let the kernel choose the cores."""
    return Placement("unpinned", (frozenset(cores),) * members)
