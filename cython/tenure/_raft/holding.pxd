# The holder's side of grants (rules 13 and 15 to 17 in docs/internals/lease-safety.md).
#
# A grant is a follower's lease. A host that wants grants gives the member a *lease word*: an atomic from which reader
# threads load the grant's expiry (_core/lease.pxd). Before the host sends the messages of a Ready, it publishes the last
# index of the log to its readers. A reader that finds the word valid may then read a state that has everything up to that
# index.

from libc.stdint cimport int64_t

from tenure._core.compiled cimport LeaseWord
from tenure._raft.state cimport Raft

# Registers a lease word, in which the member publishes its grant's expiry: each grant extends the word, and the end of
# a grant clears it. The host keeps the word alive. At most two words may be registered.
cdef void raft_add_grant_word(Raft* r, LeaseWord* word) noexcept nogil
# Makes the member ask for grants during the next `for_ns`. 0 releases the current grant.
cdef void raft_want_grants(Raft* r, int64_t for_ns, int64_t now_ns) noexcept nogil
