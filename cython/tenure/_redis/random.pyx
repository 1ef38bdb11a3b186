"""A per-thread random generator, and sampling without replacement."""

from libc.stdint cimport uint64_t
from libc.stdlib cimport malloc


cdef extern from *:
    """
    #include <random>
    static inline uint64_t next_random() {
        thread_local std::mt19937_64 generator{std::random_device{}()};
        return generator();
    }
    """
    uint64_t next_random() noexcept nogil


cdef extern from "<algorithm>" namespace "std" nogil:
    void sort(uint64_t* begin, uint64_t* end) noexcept
    uint64_t* unique(uint64_t* begin, uint64_t* end) noexcept


cdef enum:
    MAX_FLOYD_SAMPLE = 256
    SPARSE_RATIO = 32           # with more candidates per result than this, sorting is cheaper than a pass over all candidates


cdef uint64_t random_below(uint64_t bound) noexcept nogil:
    return next_random() % bound        # the bias is below bound / 2^64


cdef bint contains_rank(const uint64_t* ranks, uint64_t count, uint64_t rank) noexcept nogil:
    cdef uint64_t i
    for i in range(count):
        if ranks[i] == rank:
            return True
    return False


cdef void sample_floyd(uint64_t* ranks, uint64_t all, uint64_t wanted) noexcept nogil:
    """Floyd's algorithm (Bentley, Programming Pearls, column 12): one random number per result."""
    cdef uint64_t taken = 0, top = all - wanted, at
    while taken < wanted:
        at = random_below(top + 1)
        ranks[taken] = top if contains_rank(ranks, taken, at) else at
        taken += 1
        top += 1


cdef void sample_by_rejection(uint64_t* ranks, uint64_t all, uint64_t wanted) noexcept nogil:
    """Draw all numbers independently, and draw again to replace duplicates, which are rare."""
    cdef uint64_t taken = 0, i
    while taken < wanted:
        for i in range(taken, wanted):
            ranks[i] = random_below(all)
        sort(ranks, ranks + wanted)
        taken = <uint64_t>(unique(ranks, ranks + wanted) - ranks)


cdef void sample_by_selection(uint64_t* ranks, uint64_t all, uint64_t wanted) noexcept nogil:
    """Selection sampling (Knuth, TAOCP 2, 3.4.2 S): one pass over all candidates."""
    cdef uint64_t taken = 0, i = 0
    while taken < wanted:
        if random_below(all - i) < wanted - taken:
            ranks[taken] = i
            taken += 1
        i += 1


cdef uint64_t* sample_ranks(uint64_t all, uint64_t count) noexcept nogil:
    cdef uint64_t wanted = min(all, count), i, at, kept
    cdef uint64_t* ranks = <uint64_t*>malloc((wanted + 1) * sizeof(uint64_t))
    if ranks == NULL:
        return NULL
    if wanted <= MAX_FLOYD_SAMPLE:
        sample_floyd(ranks, all, wanted)
    elif wanted < all // SPARSE_RATIO:
        sample_by_rejection(ranks, all, wanted)
    else:
        sample_by_selection(ranks, all, wanted)
    i = wanted
    while i > 1:                # shuffle, since no method gives a random order
        at = random_below(i)
        i -= 1
        kept = ranks[i]
        ranks[i] = ranks[at]
        ranks[at] = kept
    return ranks
