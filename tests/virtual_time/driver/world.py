"""The preloaded library, as seen from Python. library/simulation.h describes the fields."""

import ctypes
import enum
import time
from collections.abc import Callable
from ctypes import c_double, c_int, c_int64, c_uint64

MICROSECOND = 10**3
MILLISECOND = 10**6
SECOND = 10**9
NODES = 16
DRIVER_NODE = 0
WALL_CLOCK_START = 1_800_000_000 * SECOND


class Step(enum.IntEnum):
    """The kinds of step at which a fault can strike."""

    DISK_CHANGE = 0
    DISK_SPACE = 1
    DISK_ACCESS = 2
    THREAD = 3
    DESCRIPTOR = 4
    ALLOCATION = 5


class Node(ctypes.Structure):
    _fields_ = (
        ("clock_rate", c_double),
        ("clock_offset", c_int64),
        ("wall_clock_offset", c_int64),
        ("paused_until", c_int64),
        ("descheduled_ns", c_int64),
        ("process", c_int64),
        ("boot", c_int64),
        ("is_off", c_int64),
        ("min_sync_ns", c_int64),
        ("max_sync_ns", c_int64),
        ("disk_stalled_until", c_int64),
        ("shortages", c_int64 * len(Step)),
        ("countdowns", c_int64 * len(Step)),
        ("is_fault_lasting", c_int64),
        ("strikes", c_int64),
    )

    def lacks_threads_or_descriptors(self) -> bool:
        return self.shortages[Step.THREAD] > 0 or self.shortages[Step.DESCRIPTOR] > 0


class Link(ctypes.Structure):
    _fields_ = (("delay_ns", c_int64), ("jitter_ns", c_int64), ("bytes_per_s", c_int64), ("cuts", c_int64))


class World(ctypes.Structure):
    _fields_ = (
        ("now", c_int64),
        ("schedule_hash", c_uint64),
        ("data_hash", c_uint64),
        ("max_call_ns", c_int64),
        ("max_wake_delay_ns", c_int64),
        ("deschedules_per_million_calls", c_int64),
        ("max_deschedule_ns", c_int64),
        ("allocations_per_preemption", c_int64),
        ("socket_buffer_bytes", c_int64),
        ("packet_bytes", c_int64),
        ("chosen_step", c_int64),
        ("counted_steps", c_int64),
        ("nodes", Node * NODES),
        ("links", Link * NODES * NODES),
    )


with_gil = ctypes.PyDLL(None)
without_gil = ctypes.CDLL(None)  # for the calls that wait
with_gil.sim_now.restype = c_int64
with_gil.sim_fork_for_each_request.restype = ctypes.c_char_p
with_gil.sim_disturb_connections.argtypes = (c_int, c_int, c_int64)
without_gil.sim_await_disk_change.argtypes = (c_int, c_int, c_int64)
assert ctypes.sizeof(World) == ctypes.c_size_t.in_dll(with_gil, "sim_world_bytes").value, "simulation.h has changed"

state = World.in_dll(with_gil, "sim_world")
nodes = list(state.nodes)
links = state.links  # links[sender][receiver]
now = with_gil.sim_now  # the true time in nanoseconds; it never returns the same value twice
current_node = with_gil.sim_current_node
skipped_ns = 0  # the total of all jumps in time


def seconds() -> float:
    return state.now / SECOND


def skip_time(duration_ns: int) -> None:
    """Let time pass in which no thread runs."""
    global skipped_ns
    skipped_ns += duration_ns
    state.now += duration_ns


def set_latencies(*, link_ns: int, sync_ns: int) -> None:
    """Set the typical delay between two nodes, and the longest duration of a sync."""
    for sender, node in enumerate(nodes):
        node.min_sync_ns, node.max_sync_ns = sync_ns // 10, sync_ns
        for receiver in range(NODES):
            if receiver != sender:
                links[sender][receiver].delay_ns = link_ns
                links[sender][receiver].jitter_ns = link_ns // 2


def await_disk_change(node: int, count: int, timeout_s: float) -> None:
    """Return just before the node makes its `count`th change to the disk from now, or after the timeout."""
    without_gil.sim_await_disk_change(node, count, int(timeout_s * SECOND))


def wait_until(condition: Callable[[], object], timeout_s: float) -> bool:
    """Return whether the condition became true. This counts its sleeps, so that a jump in time does not end it."""
    for _ in range(int(timeout_s * 10)):
        if condition():
            return True
        time.sleep(0.1)
    return False
