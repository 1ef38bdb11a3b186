// Spare references to an object that all threads read and that is rarely replaced. Any thread that has a Python thread
// state may use them.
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

// The reference that one read has borrowed. A loan lives on the stack, so its address is unique. That address marks the
// thread's slot as in use by this read (`mark_of`).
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
    // release: this thread's reads of the object happen before another thread takes the reference out and drops it
    if (!loan->slot->compare_exchange_strong(mark, reinterpret_cast<uintptr_t>(loan->object), std::memory_order_release,
                                             std::memory_order_relaxed))
        Py_DECREF(loan->object);
}

inline void spares_drop(SpareReferences* spares) noexcept {
    // acq_rel: the acquire pairs with `loan_end`, so reads of the old object end before its reference is dropped. The
    // release pairs with `loan_begin`, so the next reader sees the new object.
    for (auto& slot : spares->slots) Py_XDECREF(reference_in(slot.word.exchange(0, std::memory_order_acq_rel)));
}

// Like `spares_drop`, for when the object that contains `spares` is being freed. No thread reads through that object
// any more, so no atomic exchange is needed.
inline void spares_free(SpareReferences* spares) noexcept {
    // relaxed: no other thread uses the slots
    for (auto& slot : spares->slots) Py_XDECREF(reference_in(slot.word.load(std::memory_order_relaxed)));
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

// Lets a free-threaded interpreter load an object without counting the reference. Only the garbage collector frees the
// object then.
inline void defer_reference_count(PyObject* object) noexcept {
#ifdef Py_GIL_DISABLED
    PyUnstable_Object_EnableDeferredRefcount(object);
#endif
}

// Tracks whether several threads read an object. `thread` is the id of the only reader so far, 0 before the first read,
// or SEVERAL.
struct ReaderTracker {
    static constexpr unsigned SEVERAL = ~0u;
    std::atomic<unsigned> thread;
};

// Calls `defer_reference_count` once a second thread reads the object, so that the threads do not contend for its
// reference count. Until then the object is freed with its last reference, as under a GIL.
inline void note_reader(ReaderTracker* readers, PyObject* object) noexcept {
#ifdef Py_GIL_DISABLED
    // relaxed, both the load and the store: `thread` orders nothing. If a race overwrites the store, the next read of
    // the object repeats it.
    const unsigned known = readers->thread.load(std::memory_order_relaxed);
    if (known == ReaderTracker::SEVERAL || known == thread_id()) return;
    if (known != 0) defer_reference_count(object);
    readers->thread.store(known == 0 ? thread_id() : ReaderTracker::SEVERAL, std::memory_order_relaxed);
#endif
}

}  // namespace tenure
