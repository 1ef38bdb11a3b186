"""`Host`: the real forwarder, evaluator and store of one member, without threads, sockets, a disk or the Raft core.

The test delivers frames and entries, and sets the role. See docs/internals/design/0022-repetition.md.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport UINT64_MAX, int32_t, int64_t, uint32_t, uint64_t, uintptr_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from tenure._core.blob cimport Blob, blob_new, blob_release
from tenure._core.compiled cimport NativeMachine
from tenure._core.evaluation cimport REPORTED_ALL
from tenure._core.treap cimport TreapNode, treap_first, treap_next
from tenure._core.vec cimport Vec
from tenure._dev.forwarding.compiled cimport (
    Evaluator, Forwarder, ParkedRequest, PeerRequests, evaluator_end, evaluator_free, evaluator_new, evaluator_step,
    evaluator_tick, forwarder_answers_lost, forwarder_applied, forwarder_commands_lost, forwarder_free, forwarder_new,
    forwarder_on_answer, forwarder_step, forwarder_submit, forwarder_submit_in_lane, forwarder_tick, peer_requests_cancel,
    peer_requests_free, peer_requests_new, peer_requests_on_data, peer_requests_tick,
)
from tenure._dev.forwarding.stage cimport (
    MAX_MEMBER_ID, OUTCOME_CLOSED, OUTCOME_LOST, OUTCOME_OK, OUTCOME_UNKNOWN, FakeRaft, Member, Proposal, Transport,
    clock_now_ns, clock_set,
)
from tenure._host.requests.forward_frames cimport DATA_ANSWER
from tenure._host.requests.repetition cimport AWAIT_APPLY, NUMBERED, REPEATABLE
from tenure._host.state.compiled cimport PHASE_GIVEN_UP, Caller, Completion, caller_answer, caller_gave_up
from tenure._host.state.gauges cimport MemberGauges
from tenure._raft.types cimport ERR_NOT_LEADER, FOLLOWER, LEADER, NO_MEMBER
from tenure._redis.commands.compiled cimport ResolvedIds, request_new, resolve_stream_ids, retry_envelope, retry_flags
from tenure._redis.compiled cimport Call, lookup_command, request_may_block
from tenure._store.state.compiled cimport Store
from tenure._store.tree.compiled cimport Key, versions_pin, versions_unpin

import tenure._redis.commands.compiled  # no-cython-lint: registers the commands

cdef enum:
    MAX_ARGUMENTS = 16
    MAX_VALUE_BYTES = 4 << 20
    ENTRY_RESERVE_BYTES = 1 << 16

cdef struct SubmittedRequest:
    Completion completion       # must be first
    bint is_done
    int32_t code
    Blob* value


cdef void on_request_done(
        Completion* completion, int32_t code, uint64_t index, uint64_t term, uint64_t leader, Blob* value) noexcept nogil:
    cdef SubmittedRequest* submitted = <SubmittedRequest*>completion
    submitted.is_done = True
    submitted.code = code
    submitted.value = value


cdef bytes consume_blob(Blob* blob):
    """Convert a blob to bytes (None if null) and release it."""
    if blob == NULL:
        return None
    try:
        return PyBytes_FromStringAndSize(blob.bytes(), blob.size)
    finally:
        blob_release(blob)


def set_time(int64_t now_ns) -> None:
    """Set the clock of all hosts."""
    clock_set(now_ns)


@cython.final
cdef class Host:
    """A member with an id from 1 to 7. It starts as a disconnected follower with no leader."""
    cdef FakeRaft raft
    cdef MemberGauges gauges
    cdef Member member
    cdef Transport transport
    cdef Evaluator* evaluator
    cdef Forwarder* forwarder
    cdef PeerRequests* peer_requests
    cdef Vec[SubmittedRequest*] submitted  # requests whose outcome was not yet collected
    cdef readonly uint64_t id

    def __cinit__(self, uint64_t id, uint64_t incarnation, NativeMachine machine not None):
        if not 1 <= id <= MAX_MEMBER_ID:
            raise ValueError(f"{id} is not a member's id")
        self.id = id
        self.raft.raft.role = FOLLOWER
        self.raft.raft.config.max_entry_bytes = MAX_VALUE_BYTES + ENTRY_RESERVE_BYTES
        self.member.raft = &self.raft.raft
        self.member.gauges = &self.gauges
        self.member.machine = machine.take()
        self.transport.max_queued_bytes = 64 << 20
        self.evaluator = evaluator_new(&self.member)
        self.forwarder = forwarder_new(&self.member, &self.transport, self.evaluator, incarnation)
        self.peer_requests = peer_requests_new(self.forwarder)
        if self.evaluator == NULL or self.forwarder == NULL or self.peer_requests == NULL:
            raise MemoryError("no memory for a host")
        self.evaluator.machine.set_limits(self.member.machine.self, UINT64_MAX, MAX_VALUE_BYTES)
        self.evaluator.builds.lowest_kinds = self.evaluator.machine.kinds
        self.evaluator.builds.reported_by = REPORTED_ALL

    def __dealloc__(self):
        cdef size_t i
        self.raft.raft.failed = OUTCOME_CLOSED
        for i in range(self.member.proposals.size):
            blob_release(self.member.proposals.data[i].entry)
            caller_answer(&self.member.proposals.data[i].caller, OUTCOME_UNKNOWN, 0, 0, 0, NULL)
        for i in range(self.member.reads.size):
            caller_answer(&self.member.reads.data[i], OUTCOME_CLOSED, 0, 0, 0, NULL)
        if self.evaluator != NULL:
            evaluator_end(self.evaluator)
        forwarder_free(self.forwarder)
        evaluator_free(self.evaluator)
        peer_requests_free(self.peer_requests)
        for i in range(self.submitted.size):
            blob_release(self.submitted.data[i].value)
            free(self.submitted.data[i])
        for i in range(self.transport.sent.size):
            blob_release(self.transport.sent.data[i].bytes)
        self.submitted.release()
        self.transport.sent.release()
        self.member.proposals.release()
        self.member.reads.release()
        if self.member.machine.self != NULL:
            self.member.machine.release(self.member.machine.self)

    # ----------------------------------------------------------------------------------------------------- clients

    cdef SubmittedRequest* new_submitted(self, Blob* request) except NULL:
        cdef SubmittedRequest* submitted = <SubmittedRequest*>calloc(1, sizeof(SubmittedRequest))
        if request == NULL or submitted == NULL or not self.submitted.push(submitted):
            blob_release(request)
            free(submitted)
            raise MemoryError("no memory for a request")
        submitted.completion.done = on_request_done
        return submitted

    cdef Blob* request_for_leader(self, Call* c) noexcept:
        cdef Store* store = <Store*>self.member.machine.self
        cdef Blob* request = NULL
        cdef Vec[char] errors
        cdef ResolvedIds fixed
        cdef int32_t slot
        memset(&errors, 0, sizeof(errors))
        memset(&fixed, 0, sizeof(fixed))
        c.reply = &errors
        c.base = store.versions.base
        c.root = versions_pin(store.versions, &slot)
        if resolve_stream_ids(c, &fixed):
            request = request_new(2, 0, <const Key*>fixed.arguments.data if fixed.arguments.size else c.arguments, c.count)
        versions_unpin(store.versions, slot)
        errors.release()
        fixed.arguments.release()
        fixed.texts.release()
        return request

    def submit_command(self, tuple arguments not None, uint64_t lane) -> int:
        """Submit a Redis command as the front end does. Returns a handle for `take_outcomes`."""
        cdef Key keys[MAX_ARGUMENTS]
        cdef bytes argument
        cdef Call c
        memset(&c, 0, sizeof(c))
        if not 0 < len(arguments) <= MAX_ARGUMENTS:
            raise ValueError(f"a command has 1 to {<int>MAX_ARGUMENTS} arguments")
        for argument in arguments:
            keys[c.count] = Key(argument, len(argument))
            c.count += 1
        c.arguments = keys
        c.command = lookup_command(keys, c.count)
        if c.command == NULL:
            raise ValueError(f"{arguments[0]!r} is not a command")
        cdef bint blocks = request_may_block(c.command, keys, c.count)
        cdef Blob* request = self.request_for_leader(&c)
        cdef Caller caller = Caller(NULL, &self.new_submitted(request).completion)
        forwarder_submit_in_lane(
            self.forwarder, request, &caller, retry_flags(c.command, blocks), lane, retry_envelope(c.command, blocks))
        return <uintptr_t>caller.completion

    def submit_request(self, bytes encoded not None) -> int:
        """Submit an encoded request as the Python API does. Returns a handle for `take_outcomes`."""
        cdef Blob* request = blob_new(encoded, len(encoded))
        cdef Caller caller = Caller(NULL, &self.new_submitted(request).completion)
        forwarder_submit(self.forwarder, request, &caller, AWAIT_APPLY | REPEATABLE | NUMBERED)
        return <uintptr_t>caller.completion

    def give_up(self, uintptr_t handle) -> None:
        """Simulate a blocked client disconnecting."""
        cdef size_t i
        for i in range(self.submitted.size):
            if <uintptr_t>self.submitted.data[i] == handle:
                self.submitted.data[i].completion.phase = PHASE_GIVEN_UP
        forwarder_tick(self.forwarder, clock_now_ns())

    def take_outcomes(self) -> list:
        """The handle, code and answer of each request that has ended since the last call."""
        cdef SubmittedRequest* one
        cdef size_t i = 0
        outcomes = []
        while i < self.submitted.size:
            one = self.submitted.data[i]
            if one.is_done:
                self.submitted.remove(i)
                outcomes.append((<uintptr_t>one, one.code, consume_blob(one.value)))
                free(one)
            else:
                i += 1
        return outcomes

    # ---------------------------------------------------------------------------------------------------- the loop

    def step(self) -> None:
        """One pass of the loop."""
        forwarder_step(self.forwarder, clock_now_ns())
        evaluator_step(self.evaluator, clock_now_ns())
        forwarder_applied(self.forwarder)
        if self.raft.raft.failed:
            raise SystemError(f"member {self.id} has failed with code {self.raft.raft.failed}")

    def tick(self) -> None:
        evaluator_tick(self.evaluator, clock_now_ns(), clock_now_ns())
        forwarder_tick(self.forwarder, clock_now_ns())
        peer_requests_tick(self.peer_requests)

    @property
    def blocked(self) -> int:
        """The number of blocked requests, excluding cancelled ones."""
        cdef const TreapNode* node = treap_first(&self.evaluator.blocked_requests)
        cdef size_t count = 0
        while node != NULL:
            count += not caller_gave_up(&(<const ParkedRequest*>node).request.caller)
            node = treap_next(&self.evaluator.blocked_requests, node)
        return count

    # ------------------------------------------------------------------------------------------------- connections

    def set_link(self, uint64_t peer, *, bint connected, bint is_full=False) -> None:
        """Set the state of the connection to a peer. Opening or closing it is reported as `_host/arrivals.pyx` does."""
        if peer > MAX_MEMBER_ID:
            raise ValueError(f"{peer} is not a member's id")
        self.transport.is_full[peer] = is_full
        if self.transport.connected[peer] != connected:
            self.transport.connected[peer] = connected
            forwarder_commands_lost(self.forwarder, peer)
            peer_requests_cancel(self.peer_requests, peer)

    def greeted_by(self, uint64_t peer) -> None:
        """Simulate a new connection from `peer`."""
        peer_requests_cancel(self.peer_requests, peer)
        forwarder_answers_lost(self.forwarder, peer)

    def cancel_copies(self, uint64_t peer) -> None:
        """Simulate `peer` disconnecting or becoming unresponsive; see `_host/link_watch.pyx`."""
        peer_requests_cancel(self.peer_requests, peer)

    def take_frames(self) -> list:
        """The receiver, kind and bytes of each frame that was sent since the last call."""
        cdef size_t i
        frames = []
        for i in range(self.transport.sent.size):
            frame = self.transport.sent.data[i]
            self.transport.sent.data[i].bytes = NULL
            frames.append((frame.peer, frame.kind, consume_blob(frame.bytes)))
        self.transport.sent.clear()
        return frames

    def deliver(self, uint64_t peer, uint32_t kind, bytes frame not None) -> None:
        if kind == DATA_ANSWER:
            forwarder_on_answer(self.forwarder, frame, len(frame))
        else:
            peer_requests_on_data(self.peer_requests, peer, kind, frame, len(frame))

    # --------------------------------------------------------------------------------------------------- consensus

    def lead(self, uint64_t term, uint64_t first_index) -> None:
        """Become the leader. `first_index` is the index of the term's empty entry."""
        self.follow(term, self.id)
        self.raft.raft.role = LEADER
        self.raft.raft.own_term_index = self.raft.last_index = first_index

    def follow(self, uint64_t term, uint64_t leader) -> None:
        self.answer_reads(ERR_NOT_LEADER)
        self.member.lease = False
        self.raft.raft.role = FOLLOWER
        self.raft.raft.term = term
        self.raft.raft.lead = leader
        self.raft.raft.own_term_index = 0
        self.raft.raft.transferee = NO_MEMBER

    def set_lease(self, bint is_valid) -> None:
        self.member.lease = is_valid

    def set_transferee(self, uint64_t member) -> None:
        self.raft.raft.transferee = member

    cdef void answer_reads(self, int32_t code) noexcept:
        cdef Vec[Caller] reads = self.member.reads
        cdef size_t i
        memset(&self.member.reads, 0, sizeof(reads))
        for i in range(reads.size):
            caller_answer(&reads.data[i], code, self.raft.raft.log.applied, self.raft.raft.term, self.raft.raft.lead, NULL)
        reads.release()

    def confirm_reads(self) -> None:
        """Complete pending reads as if a quorum had replied."""
        self.answer_reads(OUTCOME_OK)

    def take_entries(self) -> list:
        """The entries that were proposed since the last call."""
        cdef Blob* entry
        cdef size_t i
        entries = []
        for i in range(self.member.proposals.size):
            entry = self.member.proposals.data[i].entry
            self.member.proposals.data[i].entry = NULL
            if entry != NULL:
                entries.append(consume_blob(entry))
        return entries

    @property
    def applied(self) -> int:
        return self.raft.raft.log.applied

    def apply(self, uint64_t term, bytes entry not None) -> None:
        """Apply the next committed entry, and answer the proposals that it decides."""
        cdef uint64_t index = self.raft.raft.log.applied + 1
        cdef Blob* result = NULL
        cdef Proposal one
        cdef size_t i = 0
        if entry and not self.member.machine.apply(self.member.machine.self, index, term, entry, len(entry), &result):
            raise SystemError(f"member {self.id} cannot apply entry {index}")
        blob_release(result)
        self.raft.raft.log.applied = index
        while i < self.member.proposals.size:
            one = self.member.proposals.data[i]
            if one.index > index and one.term >= term:
                i += 1
                continue
            self.member.proposals.remove(i)
            blob_release(one.entry)
            caller_answer(
                &one.caller, OUTCOME_OK if one.index == index and one.term == term else OUTCOME_LOST, one.index, one.term,
                self.raft.raft.lead, NULL)
