// Spare references to an object that all threads read and that is rarely replaced. Any thread that has a thread state.
//
// Without a GIL, a reference count is one cache line that every reader writes. So each thread has a slot, in which it
// leaves its reference for its next read: the *spare*. During a read, the slot has a *mark* that is unique to the call:
//
//     reader:  take the spare and leave the mark -> if there was no spare, count a new reference -> read
//              -> put the reference into the slot if the mark is still there, else drop the reference
//     writer:  replace the object -> empty all slots
//
// So no slot has the former object once the writer is done, and the last reader frees that object. No thread waits.
// In a forked child, the next read overwrites a mark that a thread of the parent has left. Under a GIL there are no slots.
// Zeroed memory is a valid `SpareReferences`.
#pragma once
#include <Python.h>

#include <atomic>
#include <cstdint>

#include "tenure/_core/read_counts.hpp"

namespace tenure {

// The reference that one read has borrowed. A loan lives on the stack, so its address is unique, and serves as the mark.
struct Loan {
    PyObject* object;
    std::atomic<uintptr_t>* slot;
};

#ifdef Py_GIL_DISABLED

struct SpareReferences {
    struct {
        uint64_t padding[7];            // keeps `word` off the cache line of the preceding data
        std::atomic<uintptr_t> word;    // 0: empty; even: a spare PyObject*; odd: `mark_of` the read in progress
    } slots[HIT_STRIPES];
    uint64_t padding[7];
};

inline uintptr_t mark_of(const Loan* loan) noexcept { return reinterpret_cast<uintptr_t>(loan) | 1; }
inline PyObject* reference_in(uintptr_t word) noexcept { return word & 1 ? nullptr : reinterpret_cast<PyObject*>(word); }

// Takes this thread's spare reference. Returns false if there is none; the caller then loads the object and passes it to
// `loan_fill`.
inline bool loan_begin(Loan* loan, SpareReferences* spares) noexcept {
    loan->slot = &spares->slots[hit_stripe()].word;
    // acq_rel: pairs with `spares_drop`, so a reader that finds its slot emptied sees the new object
    loan->object = reference_in(loan->slot->exchange(mark_of(loan), std::memory_order_acq_rel));
    return loan->object != nullptr;
}

inline void loan_end(Loan* loan) noexcept {
    uintptr_t mark = mark_of(loan);
    // release: the reads happen before another thread drops the reference
    if (!loan->slot->compare_exchange_strong(mark, reinterpret_cast<uintptr_t>(loan->object), std::memory_order_release,
                                             std::memory_order_relaxed))
        Py_DECREF(loan->object);
}

inline void spares_drop(SpareReferences* spares) noexcept {
    // acq_rel: acquires the reads that `loan_end` has released, and releases the new object to `loan_begin`
    for (auto& slot : spares->slots) Py_XDECREF(reference_in(slot.word.exchange(0, std::memory_order_acq_rel)));
}

// Like `spares_drop`, for an owner that is being freed. That owner has no readers, so no locked instruction is needed.
inline void spares_free(SpareReferences* spares) noexcept {
    for (auto& slot : spares->slots) Py_XDECREF(reference_in(slot.word.load(std::memory_order_relaxed)));  // relaxed: no readers
}

#else

struct SpareReferences {};

inline bool loan_begin(Loan*, SpareReferences*) noexcept { return false; }
inline void loan_end(Loan* loan) noexcept { Py_DECREF(loan->object); }
inline void spares_drop(SpareReferences*) noexcept {}
inline void spares_free(SpareReferences*) noexcept {}

#endif

inline void loan_fill(Loan* loan, PyObject* object) noexcept {
    Py_INCREF(object);
    loan->object = object;
}

// Lets the interpreter load an object without counting the reference, where Python supports that. Only the garbage
// collector frees the object then.
inline void defer_reference_count(PyObject* object) noexcept {
#if defined(Py_GIL_DISABLED) && PY_VERSION_HEX >= 0x030E0000
    PyUnstable_Object_EnableDeferredRefcount(object);
#endif
}

// The one thread that has read an object so far; 0: none; SEVERAL: more than one.
struct Readership {
    static constexpr unsigned SEVERAL = ~0u;
    std::atomic<unsigned> thread;
};

// Calls `defer_reference_count` once a second thread reads the object, so that the threads do not contend for its
// reference count. Until then the object is freed with its last reference, as under a GIL.
inline void note_reader(Readership* readers, PyObject* object) noexcept {
#ifdef Py_GIL_DISABLED
    // relaxed, both the load and the store: `thread` orders nothing, and the next read repeats a store that a race has lost
    const unsigned known = readers->thread.load(std::memory_order_relaxed);
    if (known == Readership::SEVERAL || known == thread_id()) return;
    if (known != 0) defer_reference_count(object);
    readers->thread.store(known == 0 ? thread_id() : Readership::SEVERAL, std::memory_order_relaxed);
#endif
}

}  // namespace tenure
