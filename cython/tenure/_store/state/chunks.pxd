# Python classes that read and load a store's dump, a chunk at a time. See `chunks.pyx`.


cdef class OfStore:
    cdef Store* store           # a counted reference (`store_retain`)
    cdef int pid                # the creating process; a forked child lacks the store's memory, and must not free it


cdef class Chunks(OfStore):
    cdef Dump* dump
    cdef size_t goal_bytes
    cdef bint finished


cdef class Loading(OfStore):
    cdef Load* load


cdef Chunks dump_chunks_new(Store* store, size_t goal_bytes)
cdef Loading begin_loading(Store* store)
