"""Lets the workers of a process pool find out whether their parent runs a schedule.

Unless it is forked, such a worker imports the program again, and so declares its schedules. But it skips the program's
setup, so it should leave them to its parent. A process holds one bound socket for each schedule that it runs.
Nothing is ever sent: a worker only checks that the socket exists.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import sys
from typing import TYPE_CHECKING

from tenure._process.forks import PerProcess
from tenure._process.servers import KNOWN
from tenure._process.stacks import is_called_by, main_stack
from tenure._process.supervision import IS_LINUX, bound_socket, new_socket, remove_file, socket_address

if TYPE_CHECKING:
    from collections.abc import Iterator

__all__ = ["announced_to_pools", "is_left_to_parent"]

POOL_WORKERS = ("multiprocessing.pool.worker", "concurrent.futures.process._process_worker")
MAX_SOCKETS = 64  # each takes a descriptor; workers take part in any further schedules

announced = PerProcess(set[str]).get


def address_of(pid: int, schedule: str) -> str:
    return socket_address(f"{pid}-{hashlib.sha256(ascii(schedule).encode()).hexdigest()[:16]}")


@contextlib.contextmanager
def announced_to_pools(schedule: str) -> Iterator[None]:
    """Tell the workers of this process's pools that it runs a schedule, for as long as the block lasts."""
    address = address_of(pid := os.getpid(), schedule)
    with contextlib.ExitStack() as stack:
        if len(addresses := announced()) < MAX_SOCKETS and address not in addresses:
            with contextlib.suppress(OSError):  # without a socket, the workers take part
                stack.callback(bound_socket(address).close)
                addresses.add(address)
                stack.callback(addresses.discard, address)
                if not IS_LINUX:
                    stack.callback(remove_file, address, pid)
        yield


def is_left_to_parent(schedule: str) -> bool:
    """Whether this is a pool's worker or the fork server, and its parent runs the schedule."""
    if (process := sys.modules.get("multiprocessing.process")) is None:
        return False
    frames = main_stack()
    if is_called_by(frames, *POOL_WORKERS) and (parent := process.parent_process()) is not None:
        if is_called_by(frames, *KNOWN.loading):  # the task is a server, which does its own setup
            return False
        pid = parent.pid
    elif is_called_by(frames, "multiprocessing.forkserver") and not is_called_by(frames, "multiprocessing.process"):
        pid = os.getppid()
    else:
        return False
    with contextlib.suppress(OSError), contextlib.closing(new_socket()) as probe:
        probe.connect(address_of(pid, schedule))
        return True
    return False
