"""Waiters: how a caller learns the outcome of what it submitted.

The loop answers each waiter exactly once. A blocking caller waits on the waiter's futex word without the GIL. An asyncio
caller finds the waiter in its event loop's inbox; one descriptor write signals all completions until the inbox is emptied.
A caller that gives up drops its reference, and the last reference frees the memory. One atomic word, the *phase*, decides
whether the operation proceeds:

    the loop     OPEN -> TAKEN        before starting the operation; TAKEN -> OPEN if the operation returns unexecuted
                 any  -> IN_DOUBT     when an operation of unknown outcome is resent
    the caller   any  -> GIVEN_UP     an OPEN operation never begins; any other has an unknown outcome for the caller

Later reads may *join* a submitted read and share its outcome, but only until the loop takes it. So their confirmation is
requested after all of them began (rule 25 in docs/internals/lease-safety.md).
"""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libcpp.atomic cimport memory_order_acq_rel, memory_order_acquire, memory_order_relaxed, memory_order_release

from tenure._core.blob cimport Blob, blob_release
from tenure._core.compiled cimport PUSHED, loop_wakeup_close, loop_wakeup_notify, queue_free, queue_pop_batch, queue_push
from tenure._core.posix cimport EINTR, ETIMEDOUT, futex_wait, futex_wake_all


cdef extern from "tenure/_host/state/waiter.hpp" namespace "tenure" nogil:
    void inbox_free(Inbox* inbox) noexcept

cdef enum:
    JOINING_ENDED = 1 << 30     # a value of `Waiter.joined`; the capacity of an inbox keeps the count far below it


cdef void inbox_release(Inbox* inbox) noexcept nogil:
    cdef void* item
    # acq_rel: each thread's last use happens before the thread with the last reference frees the memory
    if inbox == NULL or inbox.references.fetch_sub(1, memory_order_acq_rel) != 1:
        return
    while queue_pop_batch(&inbox.queue, &item, 1):
        waiter_release(<Waiter*>item)
    queue_free(&inbox.queue)
    loop_wakeup_close(&inbox.wakeup)
    inbox_free(inbox)


cdef void waiter_release(Waiter* waiter) noexcept nogil:
    # acq_rel: each thread's last use happens before the thread with the last reference frees the memory
    if waiter == NULL or waiter.references.fetch_sub(1, memory_order_acq_rel) != 1:
        return
    blob_release(waiter.value)
    inbox_release(waiter.inbox)
    waiter_free(waiter)


cdef void waiter_answer(
        Waiter* waiter, int32_t code, uint64_t index, uint64_t term, uint64_t leader, Blob* value) noexcept nogil:
    cdef Inbox* inbox
    if waiter == NULL:
        blob_release(value)
        return
    waiter.code = code
    waiter.index = index
    waiter.term = term
    waiter.leader = leader
    waiter.value = value
    # This thread takes the waiter's reference to the inbox. Otherwise a queued waiter and its inbox would keep each
    # other alive after the asyncio loop has ended.
    inbox = waiter.inbox
    waiter.inbox = NULL
    # release: a thread that sees `done` sees the fields above
    waiter.done.store(1, memory_order_release)
    if inbox == NULL:
        futex_wake_all(&waiter.done)
        waiter_release(waiter)
        return
    # The inbox takes over this thread's reference to the waiter. The push fails only if the inbox is full, because the
    # asyncio loop has not been reading it.
    if queue_push(&inbox.queue, waiter) == PUSHED:
        loop_wakeup_notify(&inbox.wakeup)
    else:
        waiter_release(waiter)
    inbox_release(inbox)


cdef bint waiter_give_up(Waiter* waiter) noexcept nogil:
    # relaxed: this one word decides the race with `caller_try_begin`, and orders no other memory
    return waiter.phase.exchange(PHASE_GIVEN_UP, memory_order_relaxed) == PHASE_OPEN


cdef bint waiter_join(Waiter* waiter) noexcept nogil:
    # relaxed: only a first guess, which the compare-and-swap below verifies
    cdef uint32_t joined = waiter.joined.load(memory_order_relaxed)
    if joined == JOINING_ENDED:
        return False
    # release: pairs with `waiter_end_joining`, so all that preceded the joining read happens before the host's request
    return waiter.joined.compare_exchange_strong(joined, joined + 1, memory_order_release, memory_order_relaxed)


cdef uint32_t waiter_end_joining(Waiter* waiter) noexcept nogil:
    # acquire: pairs with the swap in `waiter_join`
    return waiter.joined.exchange(JOINING_ENDED, memory_order_acquire)


cdef const Caller* original_caller(const Caller* caller) noexcept nogil:
    while caller.completion != NULL and caller.completion.original != NULL:
        caller = caller.completion.original
    return caller


cdef bint change_phase(const Caller* caller, uint32_t before, uint32_t after) noexcept nogil:
    caller = original_caller(caller)
    if caller.completion != NULL:
        if caller.completion.phase != before:
            return False
        caller.completion.phase = after
        return True
    # relaxed: the phase alone decides the race with `waiter_give_up`, and orders no other memory
    return caller.waiter == NULL or caller.waiter.phase.compare_exchange_strong(before, after, memory_order_relaxed)


cdef bint caller_try_begin(const Caller* caller) noexcept nogil:
    return change_phase(caller, PHASE_OPEN, PHASE_BEGUN) or change_phase(caller, PHASE_IN_DOUBT, PHASE_IN_DOUBT)


cdef bint caller_reopen(const Caller* caller) noexcept nogil:
    return change_phase(caller, PHASE_BEGUN, PHASE_OPEN) or change_phase(caller, PHASE_IN_DOUBT, PHASE_OPEN)


cdef void caller_mark_in_doubt(const Caller* caller) noexcept nogil:
    if not change_phase(caller, PHASE_BEGUN, PHASE_IN_DOUBT):
        change_phase(caller, PHASE_OPEN, PHASE_IN_DOUBT)


cdef bint caller_gave_up(const Caller* caller) noexcept nogil:
    caller = original_caller(caller)
    if caller.completion != NULL:
        return caller.completion.phase == PHASE_GIVEN_UP
    # relaxed: the phase orders no other memory
    return caller.waiter != NULL and caller.waiter.phase.load(memory_order_relaxed) == PHASE_GIVEN_UP


cdef void caller_answer(
        const Caller* caller, int32_t code, uint64_t index, uint64_t term, uint64_t leader, Blob* value) noexcept nogil:
    if caller.completion != NULL:
        caller.completion.done(caller.completion, code, index, term, leader, value)
    else:
        waiter_answer(caller.waiter, code, index, term, leader, value)


cdef int waiter_wait(Waiter* waiter, int64_t deadline_ns) noexcept nogil:
    cdef int result
    # acquire: pairs with the release in waiter_answer
    while waiter.done.load(memory_order_acquire) == 0:
        result = futex_wait(&waiter.done, 0, deadline_ns)
        if result == ETIMEDOUT:
            return 1 if waiter.done.load(memory_order_acquire) else 0
        if result == EINTR:
            return -1
    return 1
