"""What Python code sets and sees of the leases that a member grants to clients (client_leases.pyx). Thread-safe."""

from libc.stdint cimport int64_t
from libcpp.atomic cimport memory_order_relaxed

from tenure._store.state.compiled cimport LEVEL_CLIENT_LEASES, ClientLeases, ShownPrefixes, release_shown, try_take_shown
from tenure._store.views.compiled cimport View, is_from_this_process

LEVEL = <int>LEVEL_CLIENT_LEASES


def allow_client_leases(KeyValueMachine machine not None) -> None:
    """Let clients lease key prefixes while this member leads. Call it before the member starts."""
    machine.store.client_leases.are_allowed = True


def client_leases_of(KeyValueMachine machine not None) -> tuple[dict[bytes, int], int]:
    """Return the `LeaseState` of each prefix, as of when this member last led, and how often leases have delayed a write."""
    cdef ClientLeases* leases = &machine.store.client_leases
    cdef ShownPrefixes shown
    if not is_from_this_process(<View>machine.view):        # a fork may have copied `shown` while it was taken
        return {}, 0
    with nogil:
        while not try_take_shown(leases):
            pass
        shown = leases.shown
        release_shown(leases)
    states = {shown.names[i].bytes[:shown.names[i].size]: shown.states[i] for i in range(shown.count)}
    return states, leases.delayed_writes.load(memory_order_relaxed)     # relaxed: a statistic


def simulate_lease_clock(KeyValueMachine machine not None, int64_t now_ns) -> None:
    """For tests: stop the clock by which this member measures clients' leases."""
    machine.store.client_leases.simulated_ns.store(now_ns, memory_order_relaxed)    # relaxed: publishes nothing
