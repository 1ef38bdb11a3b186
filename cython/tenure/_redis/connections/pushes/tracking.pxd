# Client-side caching (CLIENT TRACKING): a client that caches what it has read gets an invalidation when that changes.
#
# A key is registered before it is read. The member reports keys as it applies their changes, and forgets a reported key until
# it is read again. With BCAST nothing is registered, and every key with one of the client's prefixes is reported.
#
# Some reads are evaluated by the leader: those in a transaction, or after a write of the same connection. A later change can
# be applied here before their reply arrives, and the client would cache an outdated reply forever. So invalidations wait
# for the newest such read (`Tracking.last_read`).
#
# NOLOOP needs to know which client made a change in the log. So the request of a NOLOOP client is sent as a transaction between
# two *author marks*, which are messages to a reserved shard channel. Members of every release can evaluate and apply these.
#
# Everything runs on the thread of the client's side, except `consume_author_mark`. A client that cannot be notified
# of a change is closed, which makes it drop its cache.

from libc.stdint cimport uint32_t

from tenure._core.blob cimport Blob
from tenure._redis.compiled cimport FLAG_READ, FLAG_TRY_READ_FIRST, Command
from tenure._redis.connections.state.compiled cimport TRACKING_CACHING, TRACKING_OPTIN, Client, ClientSide, Op, Transaction
from tenure._store.tree.compiled cimport Key

# ---- commands. These return False if out of memory.

cdef bint client_tracking(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil  # CLIENT TRACKING
cdef bint reply_tracking_info(Client* c) noexcept nogil
cdef const char* client_caching(Client* c, const Key* choice) noexcept nogil        # CLIENT CACHING; returns its reply
cdef void stop_tracking(ClientSide* s, Client* c) noexcept nogil

# ---- reads

cdef inline bint may_cache(const Client* c, const Command* command) noexcept nogil:
    """Whether the client may cache the reply to the command that it sends now."""
    cdef uint32_t flags = c.tracking.flags
    return flags != 0 and command.flags & (FLAG_READ | FLAG_TRY_READ_FIRST) != 0 and (
        (flags & TRACKING_OPTIN != 0) == (flags & TRACKING_CACHING != 0))

# Call this before a command for which `may_cache` holds is read on this member.
cdef void track_read(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
# Call this before such a command goes to the leader, as `op` or as a part of `op`.
cdef void track_leader_read(Op* op, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
# Call after the reply to a tracked op: sends the invalidations that waited for it.
cdef void release_invalidations(ClientSide* s, Client* c, Op* op) noexcept nogil

# ---- changes

cdef void invalidate_cache(ClientSide* s, Client* c) noexcept nogil
# Called once per pass: delivers what other threads have redirected to this side's clients, and limits the registered keys.
cdef void tracking_flush(ClientSide* s) noexcept nogil

# ---- author marks

# The request for a transaction, with a mark as its first and its last part. Null if out of memory.
cdef Blob* marked_request_new(const ClientSide* s, const Client* c, const Transaction* t) noexcept nogil
