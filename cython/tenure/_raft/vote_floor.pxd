# The vote floor of a member that began blank (lease rule 10).

from tenure._raft.state cimport Raft
from tenure._raft.types cimport Message

# If `m` brings a blank member its first entries, records what the sender has committed as the vote floor. `raft_step` does
# that itself. The host calls this before it downloads a snapshot, because the file gives the member data at the next start.
cdef void raft_record_vote_floor(Raft* r, const Message* m) noexcept nogil
# Whether the vote floor, if there is one, has reached the disk.
cdef bint raft_is_vote_floor_durable(const Raft* r) noexcept nogil
