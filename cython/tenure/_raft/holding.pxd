"""The holder's side of grants (rules 13 and 15 to 17 in docs/internals/lease-safety.md).

A host that wants grants gives the member a word for them. Before the messages of a Ready leave, it tells its readers the last
index of the log. A reader that finds the word valid may then read a state that has everything up to that index.
"""

from libc.stdint cimport int64_t

from tenure._core.lease cimport LeaseWord
from tenure._raft.state cimport Raft
from tenure._raft.types cimport Message

# The word is extended by each grant, and cleared with it. The host keeps it alive. A member has room for two.
cdef void raft_add_grant_word(Raft* r, LeaseWord* word) noexcept nogil
# Ask for grants for this long from now on. 0: give the present one back.
cdef void raft_want_grants(Raft* r, int64_t for_ns, int64_t now_ns) noexcept nogil

cdef void holding_on_leader_message(Raft* r, const Message* m) noexcept nogil   # after the log has taken it
cdef void holding_on_grant(Raft* r, const Message* m) noexcept nogil
cdef void holding_end(Raft* r) noexcept nogil           # this member no longer follows the same leader
