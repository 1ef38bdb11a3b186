"""Frees the stored answers (deduplication.pxd) that their sessions will not ask for again. Leader only.

A session's next request drops its earlier answers, but its last answer has no next request, and may be as large as a value.
Only an answer's bytes are dropped. Its number stays, so a late copy is still refused, and a repetition has an unknown outcome.

A session that ends says so, or the holder says it for an attached process. Other sessions are found by a *sweep*. It drops the
answers of those that have stored nothing for ten minutes under this leader, or for ten seconds if the store is nearly full.
"""

from tenure._store.state.store cimport Store
from tenure._store.tree.node cimport Key

# Both join the current atomic write.
cdef void drop_answers(Store* store, Key session) noexcept nogil
# A step of the sweep, if one is due. True: there is more to do.
cdef bint sweep_answers(Store* store) noexcept nogil
