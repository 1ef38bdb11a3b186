"""Lets Python prepare and read a group's decision about its memory reserve (`reserve_decision.pyx`)."""

from libc.stdint cimport int32_t, uint64_t

from tenure._store.state.compiled cimport RESERVE_KEPT, RESERVE_UNDECIDED, ReserveDecision, Store, stored_reserve_decision
from tenure._store.tree.compiled cimport Root, versions_pin, versions_unpin


def prepare_reserve_decision(
        KeyValueMachine machine not None, *, uint64_t machine_bytes, uint64_t outgrown_bytes, bint ran_without_reserve) -> None:
    """Give a store the facts for its decision; see `DefaultLimit`. Must be called before the host starts."""
    machine.store.startup_settings.default_limit.machine_bytes = machine_bytes
    machine.store.startup_settings.default_limit.outgrown_bytes = outgrown_bytes
    machine.store.ran_without_reserve = ran_without_reserve


def review_reserve_decision(KeyValueMachine machine not None) -> bool | None:
    """Return whether the group keeps its reserve, or None if it is undecided or this member would overturn the decision.

    The member must have applied the log with which it was started. Thread-safe.
    """
    cdef Store* s = machine.store
    cdef int32_t slot
    cdef const Root* root = versions_pin(s.versions, &slot)
    cdef ReserveDecision decision = stored_reserve_decision(s.versions.base, root)
    cdef bint is_open = decision == RESERVE_UNDECIDED or (decision == RESERVE_KEPT and may_have_outgrown_reserve(s, root))
    versions_unpin(s.versions, slot)
    return None if is_open else decision == RESERVE_KEPT
