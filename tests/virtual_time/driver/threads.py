"""Runs Python functions on nodes.

Call the product only from a thread of its own node. Any other thread reads the wrong clocks, and survives a kill.
"""

import _thread
from collections.abc import Callable

from tests.virtual_time.driver import world
from tests.virtual_time.driver.findings import unexpected

remains = []  # keeps the objects of killed processes alive, because their finalizers must not run


def spawn(node: int, function: Callable, *arguments) -> None:
    """Run a function in a new thread of a node. The threads, sockets and files that it creates belong to that node."""

    def run() -> None:
        try:
            function(*arguments)
        except BaseException as error:  # noqa: BLE001 - it is reported
            unexpected(error)

    own_node = world.current_node()
    world.with_gil.sim_visit(node)
    _thread.start_new_thread(run, ())
    world.with_gil.sim_return_to(own_node)


def in_background(function: Callable, *arguments) -> None:
    spawn(world.DRIVER_NODE, function, *arguments)


def run_on(node: int, function: Callable, *arguments, timeout_s: float = 100):
    """Run a function on a node, and return its result. Returns None if it raises, or if the node is killed first.

    Raises:
        TimeoutError: the function is still running after the timeout.
    """
    results = []
    process = world.nodes[node].process

    def run() -> None:
        result = None
        try:
            result = function(*arguments)
        finally:
            results.append(result)

    spawn(node, run)
    if not world.wait_until(lambda: results or world.nodes[node].process != process, timeout_s):
        raise TimeoutError(f"{function} has not returned on node {node}")
    return results[0] if results else None


def kill(node: int, *, power_cut: bool, keep_alive: object) -> None:
    """End a node's process at once. `keep_alive` must refer to the process's objects that the driver holds."""
    remains.append(keep_alive)
    world.with_gil.sim_kill(node, power_cut)


def start_preempting(allocations: int) -> None:
    """Interrupt the nodes' Python code after about this many allocations. See library/python.c."""

    def ask_for_the_gil() -> None:
        while True:
            world.without_gil.sim_await_preemption()

    in_background(ask_for_the_gil)
    world.state.allocations_per_preemption = allocations
    world.with_gil.sim_start_preempting()
