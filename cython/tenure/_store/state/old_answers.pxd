"""Frees the stored answers (deduplication.pxd) that their sessions will not ask for again. Leader only.

A session's next request drops its earlier answers, but its last answer has no next request, and may be as large as a value.
Only an answer's bytes are dropped. Its number stays, so a late copy is still refused, and a repetition has an unknown outcome.

A client reports the end of its session. For an attached process, the process that holds the member reports it. A *sweep*
finds the other sessions. It drops the answers of sessions that have stored nothing for ten minutes under this leader, or
for ten seconds if the store is nearly full.
"""

from tenure._store.state.store cimport Store
from tenure._store.tree.node cimport Key

# Drops the bytes of one session's large answers, in the current atomic write.
cdef void drop_answers(Store* store, Key session) noexcept nogil
# Does a step of the sweep, if one is due, in the current atomic write. Returns True if there is more to do.
cdef bint sweep_answers(Store* store) noexcept nogil
