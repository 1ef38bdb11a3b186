# Frees the stored answers (deduplication.pxd) that their sessions will not ask for again. Leader only.
#
# A session's next request drops its earlier answers, but its last answer has no next request, and may be as large as a value.
# Only an answer's bytes are dropped. The request's number stays, so a late copy of the request is still not executed, and a
# client that resends the request gets an unknown outcome.
#
# A client reports the end of its session. For a process that is attached to a member in another process, the member's process
# reports that end. A *sweep* finds the other sessions. The sweep drops the answers of sessions that have stored nothing for
# ten minutes under this leader, or for ten seconds if the store is nearly full.

from tenure._store.tree.compiled cimport Key

# Drops the bytes of one session's large answers, in the current atomic write.
cdef void drop_large_answers(Store* store, Key session) noexcept nogil
# Does a step of the sweep that drops idle sessions' answers, if a sweep is due, in the current atomic write. Returns
# True if there is more to do.
cdef bint sweep_answers(Store* store) noexcept nogil
