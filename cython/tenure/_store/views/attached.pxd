"""`Reader`: the view of a process that maps a member's store. See `attached.pyx`."""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libcpp.atomic cimport memory_order_acquire

from tenure._core.clock cimport clock_now_ns
from tenure._core.fence cimport Cover, cover_of
from tenure._core.vec cimport Vec
from tenure._store.views.mapping cimport SlotPage, Words, is_alive, lease_covers, lease_load
from tenure._store.views.reading cimport View, is_ours


cdef class Reader(View):
    cdef const Words* words
    cdef SlotPage* page
    # The cells of `page`, guarded by the object's critical section.
    cdef Vec[uint64_t] cell_users       # how many holds share each
    cdef Vec[uint32_t] free_cells
    cdef uint32_t newest_cell


cdef inline int64_t reader_fence(Reader reader) noexcept:
    """The applied index if the lease of a living member covers this instant, else -1. In the order of `fence.hpp`."""
    cdef uint64_t word
    if not is_ours(reader):
        return -1
    word = lease_load(&reader.words.lease)
    if not lease_covers(word, clock_now_ns()) or not is_alive(reader.words):    # A1
        return -1
    return reader.words.applied.load(memory_order_acquire)      # acquire: the reader sees what was applied


cdef inline Cover reader_cover(Reader reader) noexcept:
    """The same with a grant, too."""
    cdef Cover cover
    if not is_ours(reader):
        return Cover(-1, 0)
    cover = cover_of(&reader.words.lease, &reader.words.grant, &reader.words.applied, &reader.shared.received)
    return cover if is_alive(reader.words) else Cover(-1, 0)    # A1
