"""Reads and writes the decision about the reserve, and derives the default memory limit from it."""

from libc.stdint cimport uint64_t

from tenure._store.state.state_size cimport state_bytes
from tenure._store.tree.compiled cimport INTERNAL_DATABASE, Item, Key, Root, zero_prefixed_key

cdef Key RESERVE_DECISION_KEY = zero_prefixed_key(b"\0reserve")


cdef ReserveDecision stored_reserve_decision(const char* base, const Root* root) noexcept nogil:
    cdef const Item* item = key_find(base, root, INTERNAL_DATABASE, RESERVE_DECISION_KEY)
    if item == NULL or item.type != TYPE_STRING:
        return RESERVE_UNDECIDED
    cdef Key value = value_bytes(base, item)
    return RESERVE_GIVEN_UP if value.size and value.bytes[0] == <char>RESERVE_GIVEN_UP else RESERVE_KEPT


cdef bint put_reserve_decision(Head* h, ReserveDecision decision) noexcept nogil:
    cdef char value = <char>decision
    return put_string(h, INTERNAL_DATABASE, RESERVE_DECISION_KEY, NEVER, Key(&value, 1))


cdef uint64_t default_limit_in(const char* base, const Root* root, const DefaultLimit* limit) noexcept nogil:
    """Return the default limit in a state. Until there is a decision, assume the one that this member would make."""
    cdef ReserveDecision decision = stored_reserve_decision(base, root)
    if decision == RESERVE_GIVEN_UP or (decision == RESERVE_UNDECIDED and state_bytes(root) > limit.outgrown_bytes):
        return max(limit.machine_bytes, limit.safe_bytes)
    return limit.safe_bytes
