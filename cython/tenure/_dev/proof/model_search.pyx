"""Visits every state of the lease model, breadth first, so that the first violation found has a shortest trace.

States that differ only in the members' names count as one. Their canonical form is the least packed form over all orders of the
members. For each state, the search keeps a 64-bit fingerprint of that form and the record number of the parent state. Only the
current level and the next are kept in full. If two states had the same fingerprint, the search would skip one. Among n states,
the probability of that is below n^2 / 2^65 (`collision_probability`).

One thread at a time may use a search. `advance` runs without the GIL and without Python objects. A search owns only its tables.
It raises MemoryError if memory runs out.
"""

cimport cython
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memcpy, memset

from tenure._core.vec cimport Vec
from tenure._dev.proof.model_rules cimport (
    entry_term, has_valid_lease, is_change, learners_of, model_initial_state, model_successors, model_violation,
    outgoing_of, voters_of,
)
from tenure._dev.proof.model_state cimport *

# In the order of the enumerations in `model_state`.
GAPS = (
    "H01", "H02", "H03-word", "H03-resume", "H03-late", "H04-wait", "H04-bound", "H04-wiped", "H05", "H06", "H07", "H08",
    "H10", "H11", "H12", "H13", "H14", "H15", "H16-half", "H16-switch", "H17-applied", "H17-carried", "H17-campaign",
    "H17-durable", "H18-learner", "H18-forget", "H19", "H20", "H21",
    "H36", "H37", "H38", "H39", "H41-first", "H41-applied", "H41-later", "H42-vote", "H42-bound", "H43", "H44",
    "H73-learner", "H73-blank", "H76",
)
CHANGES = ("remove", "add", "promote", "demote", "joint-shrink", "joint-grow", "joint-swap")
ACTIONS = (
    "start", "tick", "campaign", "vote", "refuse", "win", "learn", "step_down", "broadcast", "receive", "reply", "commit",
    "apply", "write", "transfer", "abort", "timeout_now", "restart", "persist", "propose", "leave", "forget", "capture",
    "complete", "call", "check", "load", "wipe", "give", "clear", "accept",
)
INVARIANTS = ("", "two-leases", "commit-under-lease", "holder-behind", "stale-read", "divergence", "grant-behind")
ROLES = ("follower", "candidate", "leader")

cdef extern from *:
    void prefetch "__builtin_prefetch"(const void* address) noexcept nogil

cdef enum:
    MAX_PACKED_STATE_BYTES = 512
    MAX_PERMUTATIONS = 24

cdef size_t MAX_RECORDS = 4_294_967_280

cdef struct Permutation:
    int at[MODEL_MAX_MEMBERS]           # the member at each position
    int position[MODEL_MAX_MEMBERS]     # the position of each member
    uint8_t mask[16]                    # a set of members, by position


# ------------------------------------------------------------------------------------------------------- packed states

cdef inline LogEntry permute_entry(LogEntry e, const Permutation* o) noexcept nogil:
    if not is_change(e):
        return e
    return <LogEntry>(e & 15 | o.mask[voters_of(e)] << 4 | o.mask[outgoing_of(e)] << 8 | o.mask[learners_of(e)] << 12)


cdef inline uint8_t* pack_log(uint8_t* out, const LogEntry* log, int length, const Permutation* o) noexcept nogil:
    cdef LogEntry e
    cdef int i
    for i in range(length):
        e = permute_entry(log[i], o)
        out[0] = <uint8_t>e
        out[1] = <uint8_t>(e >> 8)
        out += 2
    return out


cdef inline const uint8_t* unpack_log(const uint8_t* packed, LogEntry* log, int length) noexcept nogil:
    cdef int i
    for i in range(length):
        log[i] = <LogEntry>(packed[0] | packed[1] << 8)
        packed += 2
    return packed


cdef uint8_t* pack_member(uint8_t* out, const World* w, const Member* m, const Permutation* o) noexcept nogil:
    cdef int i
    out[0] = m.term | m.role << 2 | m.voted << 4 | m.bound_durable << 5 | m.lease_disabled << 6 | m.transferring << 7
    out[1] = m.length | m.durable_commit << 4
    out[2] = m.commit | m.applied << 4
    out[3] = o.mask[m.votes_granted] | m.release_term << 4 | m.lease_term << 6
    out[4] = m.term_start_index | m.late_term << 4 | m.late_generation_matches << 6 | m.blank << 7
    out[5] = m.promise
    out[6] = (0 if m.promised_to == 0 else o.position[m.promised_to - 1] + 1) | m.promise_term << 4
    out[7] = m.lease_left
    out[8] = m.late_lease_left
    out = pack_log(out + 9, m.log, m.length, o)
    if m.role == LEADER:
        for i in range(w.members):
            out[0] = m.peers[o.at[i]].match
            out[1] = m.peers[o.at[i]].reply
            out[2] = m.peers[o.at[i]].until
            out += 3
    if w.grant_budget:
        out[0], out[1] = m.grant, m.grant_copy_left
        out += 2
        for i in range(w.members):
            out[0], out[1] = m.issued_grants[o.at[i]].left, m.issued_grants[o.at[i]].received
            out += 2
    return out


cdef const uint8_t* unpack_member(const uint8_t* packed, const World* w, Member* m) noexcept nogil:
    cdef int i
    m.term, m.role, m.voted = packed[0] & 3, packed[0] >> 2 & 3, packed[0] >> 4 & 1
    m.bound_durable, m.lease_disabled, m.transferring = packed[0] >> 5 & 1, packed[0] >> 6 & 1, packed[0] >> 7
    m.length, m.durable_commit = packed[1] & 15, packed[1] >> 4
    m.commit, m.applied = packed[2] & 15, packed[2] >> 4
    m.votes_granted, m.release_term, m.lease_term = packed[3] & 15, packed[3] >> 4 & 3, packed[3] >> 6
    m.term_start_index, m.late_term, m.late_generation_matches = packed[4] & 15, packed[4] >> 4 & 3, packed[4] >> 6 & 1
    m.blank = packed[4] >> 7
    m.promise, m.promised_to, m.promise_term = packed[5], packed[6] & 15, packed[6] >> 4
    m.lease_left = packed[7]
    m.late_lease_left = packed[8]
    packed = unpack_log(packed + 9, m.log, m.length)
    if m.role == LEADER:
        for i in range(w.members):
            m.peers[i].match, m.peers[i].reply, m.peers[i].until = packed[0], packed[1], packed[2]
            packed += 3
    if w.grant_budget:
        m.grant, m.grant_copy_left = packed[0], packed[1]
        packed += 2
        for i in range(w.members):
            m.issued_grants[i].left, m.issued_grants[i].received = packed[0], packed[1]
            packed += 2
    return packed


cdef size_t pack(const World* w, const State* s, const Permutation* o, uint8_t* packed) noexcept nogil:
    cdef uint8_t* out = packed
    cdef const Broadcast* b
    cdef int i, t
    for i in range(w.members):
        out = pack_member(out, w, &s.members[o.at[i]], o)
    for t in range(w.max_term):
        b = &s.broadcasts[t]
        out[0] = b.sent | o.mask[s.timeout_now[t]] << 4
        out += 1
        if b.sent:
            out[0] = o.position[b.sender] | o.mask[b.recipients] << 4
            out[1] = b.length | b.commit << 4
            out[2] = b.stamp
            out[3] = o.mask[b.learners]
            out = pack_log(out + 4, b.log, b.length, o)
    out = pack_log(out, &s.base, 1, o)
    out[0] = s.writes | s.restarts << 4
    out[1] = s.transfers | s.changes << 4
    out[2] = s.stale | s.diverged << 1 | s.max_applied << 4
    out[3] = s.reader | (o.position[s.reader_member] if s.reader else 0) << 4
    out[4] = s.reader_min_index | s.reader_loaded_index << 4
    out[5] = s.chosen_length | s.grant_budget << 4
    return pack_log(out + 6, s.chosen, s.chosen_length, o) - packed


cdef void unpack(const World* w, const uint8_t* packed, State* s) noexcept nogil:
    cdef Broadcast* b
    cdef int i, t
    memset(s, 0, sizeof(State))
    for i in range(w.members):
        packed = unpack_member(packed, w, &s.members[i])
    for t in range(w.max_term):
        b = &s.broadcasts[t]
        b.sent, s.timeout_now[t] = packed[0] & 1, packed[0] >> 4
        packed += 1
        if b.sent:
            b.sender, b.recipients = packed[0] & 15, packed[0] >> 4
            b.length, b.commit, b.stamp = packed[1] & 15, packed[1] >> 4, packed[2]
            b.learners = packed[3]
            packed = unpack_log(packed + 4, b.log, b.length)
    packed = unpack_log(packed, &s.base, 1)
    s.writes, s.restarts = packed[0] & 15, packed[0] >> 4
    s.transfers, s.changes = packed[1] & 15, packed[1] >> 4
    s.stale, s.diverged, s.max_applied = packed[2] & 1, packed[2] >> 1 & 1, packed[2] >> 4
    s.reader, s.reader_member = packed[3] & 15, packed[3] >> 4
    s.reader_min_index, s.reader_loaded_index = packed[4] & 15, packed[4] >> 4
    s.chosen_length, s.grant_budget = packed[5] & 15, packed[5] >> 4
    unpack_log(packed + 6, s.chosen, s.chosen_length)


cdef inline uint64_t mix64(uint64_t z) noexcept nogil:
    z = (z ^ (z >> 32)) * <uint64_t>0xD6E8FEB86659FD93
    z = (z ^ (z >> 29)) * <uint64_t>0xA0761D6478BD642F
    return z ^ (z >> 32)


cdef uint64_t fingerprint(const uint8_t* packed, size_t size) noexcept nogil:
    cdef uint64_t h = size, word
    cdef size_t i = 0
    while i < size:
        word = 0
        memcpy(&word, packed + i, min(<size_t>8, size - i))
        h = mix64(h ^ word) + <uint64_t>0x9E3779B97F4A7C15
        i += 8
    return h


cdef tuple decode_entry(LogEntry e):
    """Decode a log entry: its term and, for a change, the masks of voters, outgoing voters and learners."""
    if is_change(e):
        return entry_term(e), voters_of(e), outgoing_of(e), learners_of(e)
    return (entry_term(e),)


cdef list decode_entries(const LogEntry* log, int length):
    return [decode_entry(log[i]) for i in range(length)]


cdef int position_of(name, tuple names) except -1:
    if name not in names:
        raise ValueError(f"{name!r} is none of {', '.join(filter(None, names))}")
    return names.index(name)


cdef dict describe_state(const World* w, const State* s):
    """Return a human-readable form of a state."""
    return {
        "members": [
            {
                "term": s.members[i].term,
                "role": ROLES[<int>s.members[i].role],
                "log": decode_entries(s.members[i].log, s.members[i].length),
                "commit": s.members[i].commit,
                "applied": s.members[i].applied,
                "lease": s.members[i].lease_left,
                "lease_term": s.members[i].lease_term,
                "promise": s.members[i].promise,
                "promise_holder": s.members[i].promised_to - 1,
                "promise_term": s.members[i].promise_term,
                "grant": s.members[i].grant,
                "given": [s.members[i].issued_grants[p].left for p in range(w.members)],
            }
            for i in range(w.members)
        ],
        "shown": s.max_applied,
        "committed": decode_entries(s.chosen, s.chosen_length),
    }


# ----------------------------------------------------------------------------------------------------------- the search

cdef int fill_permutations(int members, Permutation* orders) noexcept nogil:
    """List all permutations of the members, the identity first. Returns their number."""
    cdef int total = 1, count = 0, code, rest, i, set_
    cdef unsigned int seen
    cdef Permutation o
    for _ in range(members):
        total *= members
    for code in range(total):
        rest, seen = code, 0
        for i in range(MODEL_MAX_MEMBERS - 1, -1, -1):
            o.at[i] = i
            if i < members:
                o.at[i] = rest % members
                rest //= members
            o.position[o.at[i]] = i
            seen |= 1u << o.at[i]
        if seen != (1u << MODEL_MAX_MEMBERS) - 1:
            continue
        for set_ in range(16):
            o.mask[set_] = 0
            for i in range(MODEL_MAX_MEMBERS):
                if set_ >> i & 1:
                    o.mask[set_] |= 1 << o.position[i]
        orders[count] = o
        count += 1
    return count


cdef uint64_t member_sort_key(const Member* m) noexcept nogil:
    """A sort key that distinguishes members without their ids. Orders that do not sort by it can be skipped."""
    cdef uint64_t h
    h = m.term | m.role << 2 | m.voted << 4 | m.lease_disabled << 5 | m.transferring << 6 | m.bound_durable << 7
    h = h << 8 | m.length << 4 | m.commit
    h = h << 8 | m.applied << 4 | m.term_start_index
    h = h << 8 | m.promise
    h = h << 8 | m.lease_left
    h = h << 8 | m.promise_term << 4 | m.durable_commit
    h = h << 8 | m.late_lease_left
    return h << 8 | (entry_term(m.log[0]) | entry_term(m.log[1]) << 3)


@cython.final
cdef class Search:
    """An exhaustive search of one model configuration, optionally with guards disabled."""
    cdef World w
    cdef Permutation orders[MAX_PERMUTATIONS]
    cdef int orders_count
    cdef Vec[uint64_t] fingerprints       # the fingerprint of every state, in order of discovery
    cdef Vec[uint32_t] parents            # for each state, the record number of its parent
    cdef uint64_t* slots                  # the same fingerprints as a hash table: open addressing, 0 is an empty slot
    cdef size_t slots_mask
    cdef Vec[uint8_t] frontier            # this level's packed states, each preceded by its size in two bytes
    cdef Vec[uint8_t] found               # the same for the next level
    cdef size_t frontier_at               # the offset in `frontier` of the next state to expand
    cdef size_t record_at                 # that state's record number
    cdef size_t level_end                 # the first record of the next level
    cdef Steps steps                      # the successors of the state that is being expanded
    cdef Vec[uint64_t] step_fingerprints  # their fingerprints; 0 for a step that changes nothing
    cdef readonly int depth
    cdef uint64_t fired[STEP_KIND_COUNT]
    cdef uint64_t expanded, leased
    cdef Invariant broken
    cdef bint no_memory, finished
    cdef bint packing_failed              # a state did not survive packing: a bug in this file

    def __cinit__(self, dict world, gaps=(), judged=None, bint symmetry=True):
        memset(&self.w, 0, sizeof(World))
        self.w.members = world["members"]
        self.w.max_term = world["terms"]
        self.w.max_log = world["log"]
        self.w.steps = world["steps"]
        self.w.writes = world["writes"]
        self.w.restarts = world["restarts"]
        self.w.transfers = world["transfers"]
        self.w.changes = world["changes"]
        self.w.grant_budget = world["grants"]
        self.w.only_learners_hold = world["only_learners_hold"]
        self.w.lost_disks = world["lost_disks"]
        self.w.step_downs = world["step_downs"]
        self.w.late = world["late"]
        self.w.reader = world["reader"]
        self.w.unread_clocks = world["unread_clocks"]
        self.w.slow_apply = world["slow_apply"]
        self.w.bound_unsaved = world["bound_unsaved"]
        self.w.voters = (1 << <int>world["voters"]) - 1
        self.w.learners = ((1 << <int>world["learners"]) - 1) << <int>world["voters"]
        for name in world["change_kinds"]:
            self.w.change_kinds |= 1u << position_of(name, CHANGES)
        for name in gaps:
            self.w.gaps |= <uint64_t>1 << position_of(name, GAPS)
        for name in INVARIANTS[1:] if judged is None else judged:
            self.w.checked_invariants |= 1u << position_of(name, INVARIANTS)
        if not (
            1 <= world["voters"] and 0 <= world["learners"] and world["voters"] + world["learners"] <= self.w.members
            and self.w.members <= MODEL_MAX_MEMBERS and 1 <= self.w.max_term <= MODEL_MAX_TERMS
            and 0 <= self.w.max_log <= MODEL_MAX_ENTRIES
            and 1 <= self.w.steps <= 15 and self.w.max_term - 1 <= self.w.max_log
            and 0 <= min(self.w.writes, self.w.restarts, self.w.transfers, self.w.changes, self.w.grant_budget)
            and max(self.w.writes, self.w.restarts, self.w.transfers, self.w.changes, self.w.grant_budget) <= 15
        ):
            raise ValueError("a bound of the world is outside of what the model can hold")
        self.orders_count = fill_permutations(self.w.members, self.orders)
        if not symmetry:
            self.orders_count = 1
        self.slots_mask = (1 << 16) - 1
        self.slots = <uint64_t*>calloc(self.slots_mask + 1, sizeof(uint64_t))
        if self.slots == NULL:
            raise MemoryError("no memory for the states of the model")
        self.begin()

    def __dealloc__(self):
        free(self.slots)
        self.fingerprints.release()
        self.parents.release()
        self.frontier.release()
        self.found.release()
        self.steps.found.release()
        self.step_fingerprints.release()

    cdef void begin(self) noexcept nogil:
        cdef State start
        model_initial_state(&self.w, &start)
        self.broken = model_violation(&self.w, &start)
        self.finished = self.broken != NO_VIOLATION
        self.note(&start, self.fingerprint_of(&start), 0)
        self.next_level()
        self.depth = 0

    cdef size_t canonical(self, const State* s, uint8_t* best) noexcept nogil:
        """Pack `s` in canonical form, the smallest over all member permutations. Returns the size."""
        cdef uint64_t keys[MODEL_MAX_MEMBERS]
        cdef uint8_t packed[MAX_PACKED_STATE_BYTES]
        cdef size_t size = 0
        cdef const Permutation* o
        cdef int i, k
        cdef bint first = True
        for i in range(self.w.members):
            keys[i] = member_sort_key(&s.members[i]) if self.orders_count > 1 else 0
        for k in range(self.orders_count):
            o = &self.orders[k]
            for i in range(self.w.members - 1):
                if keys[o.at[i]] > keys[o.at[i + 1]]:
                    break
            else:
                if first:
                    size = pack(&self.w, s, o, best)
                    first = False
                elif memcmp(packed, best, pack(&self.w, s, o, packed)) < 0:
                    memcpy(best, packed, size)
        return size

    cdef bint grow(self) noexcept nogil:
        cdef size_t mask = 2 * self.slots_mask + 1, at, i
        cdef uint64_t* slots = <uint64_t*>calloc(mask + 1, sizeof(uint64_t))
        if slots == NULL:
            return False
        for i in range(self.fingerprints.size):
            at = self.fingerprints.data[i] & mask
            while slots[at] != 0:
                at = (at + 1) & mask
            slots[at] = self.fingerprints.data[i]
        free(self.slots)
        self.slots = slots
        self.slots_mask = mask
        return True

    cdef uint64_t fingerprint_of(self, const State* s) noexcept nogil:
        cdef uint8_t packed[MAX_PACKED_STATE_BYTES]
        cdef size_t size = self.canonical(s, packed)
        cdef uint64_t print_ = fingerprint(packed, size)
        return print_ if print_ != 0 else 1

    cdef bint note(self, const State* s, uint64_t print_, size_t parent) noexcept nogil:
        """Remember `s`. Returns whether it is new."""
        cdef uint8_t* packed
        cdef size_t at = print_ & self.slots_mask, size
        while self.slots[at] != 0:
            if self.slots[at] == print_:
                return False
            at = (at + 1) & self.slots_mask
        if not (
            self.fingerprints.size < MAX_RECORDS
            and self.fingerprints.push(print_)
            and self.parents.push(<uint32_t>parent)
            and self.found.reserve(self.found.size + MAX_PACKED_STATE_BYTES + 2)
        ):
            self.no_memory = True
            return False
        self.slots[at] = print_
        if 10 * self.fingerprints.size > 6 * self.slots_mask and not self.grow():
            self.no_memory = True
        packed = self.found.data + self.found.size
        size = self.canonical(s, packed + 2)
        packed[0] = <uint8_t>size
        packed[1] = <uint8_t>(size >> 8)
        self.found.size += size + 2
        return True

    cdef void next_level(self) noexcept nogil:
        cdef Vec[uint8_t] spare = self.frontier
        self.frontier = self.found
        self.found = spare
        self.found.clear()
        self.frontier_at = 0
        self.level_end = self.fingerprints.size
        self.depth += 1

    cdef void expand(self) noexcept nogil:
        """Generate all successors of this level's next state. Also checks packing, unpacking and renaming."""
        cdef uint8_t packed[MAX_PACKED_STATE_BYTES]
        cdef State s
        cdef size_t size, i
        cdef Step* step
        size = self.frontier.data[self.frontier_at] | <size_t>self.frontier.data[self.frontier_at + 1] << 8
        unpack(&self.w, self.frontier.data + self.frontier_at + 2, &s)
        if self.canonical(&s, packed) != size or memcmp(packed, self.frontier.data + self.frontier_at + 2, size) != 0:
            self.packing_failed = True
            return
        self.frontier_at += size + 2
        self.expanded += 1
        self.leased += has_valid_lease(&self.w, &s)
        if not model_successors(&self.w, &s, &self.steps):
            self.no_memory = True
            return
        if not self.step_fingerprints.reserve(self.steps.found.size):
            self.no_memory = True
            return
        for i in range(self.steps.found.size):    # the table is larger than any cache, so prefetch all slots first
            step = &self.steps.found.data[i]
            self.step_fingerprints.data[i] = 0
            if memcmp(&step.state, &s, sizeof(State)) != 0:
                self.step_fingerprints.data[i] = self.fingerprint_of(&step.state)
                prefetch(&self.slots[self.step_fingerprints.data[i] & self.slots_mask])
        for i in range(self.steps.found.size):
            step = &self.steps.found.data[i]
            if self.step_fingerprints.data[i] == 0:
                continue
            self.fired[step.action.kind] += 1
            if self.note(&step.state, self.step_fingerprints.data[i], self.record_at):
                self.broken = model_violation(&self.w, &step.state)
                if self.broken != NO_VIOLATION:
                    self.finished = True
                    self.depth += 1
                    return
        self.record_at += 1

    cdef void run(self, size_t count) noexcept nogil:
        while count > 0 and not self.finished and not self.no_memory and not self.packing_failed:
            if self.record_at == self.level_end:
                if self.found.size == 0:
                    self.finished = True
                    return
                self.next_level()
            self.expand()
            count -= 1

    def advance(self, size_t states):
        """Expand up to this many more states. Returns whether any are left."""
        with nogil:
            self.run(states)
        if self.no_memory:
            raise MemoryError("no memory for the states of the model")
        if self.packing_failed:
            raise RuntimeError("a state was not unpacked as it was packed")
        return not self.finished

    @property
    def states(self):
        """The number of distinct states found."""
        return self.fingerprints.size

    @property
    def transitions(self):
        return {ACTIONS[kind]: self.fired[kind] for kind in range(<int>STEP_KIND_COUNT)}

    @property
    def leased_states(self):
        """The number of expanded states in which some member has a valid lease."""
        return self.leased

    @property
    def violation(self):
        return INVARIANTS[<int>self.broken] or None

    @property
    def collision_probability(self):
        return self.fingerprints.size * float(self.fingerprints.size) / 2.0**65

    def trace(self):
        """The path to the violation: (action, its numbers, the state after it), from the initial state on."""
        cdef State s, start
        cdef size_t at = self.fingerprints.size - 1, i
        cdef uint64_t wanted
        if self.broken == NO_VIOLATION:
            return []
        way = []
        while at != 0:
            way.append(at)
            at = self.parents.data[at]
        model_initial_state(&self.w, &start)
        s = start
        told = [(ACTIONS[0], (0, 0, 0, 0), describe_state(&self.w, &s))]
        for at in reversed(way):
            wanted = self.fingerprints.data[at]
            if not model_successors(&self.w, &s, &self.steps):
                raise MemoryError("no memory for the states of the model")
            for i in range(self.steps.found.size):
                # Members may have been renamed along the path. The rules are symmetric, so some successor has this fingerprint.
                if self.fingerprint_of(&self.steps.found.data[i].state) == wanted:
                    break
            else:
                raise RuntimeError("the search lost its way: a rule treats members by their names")
            s = self.steps.found.data[i].state
            told.append((
                ACTIONS[self.steps.found.data[i].action.kind],
                (
                    self.steps.found.data[i].action.a, self.steps.found.data[i].action.b,
                    self.steps.found.data[i].action.c, self.steps.found.data[i].action.d,
                ),
                describe_state(&self.w, &s),
            ))
        return told
