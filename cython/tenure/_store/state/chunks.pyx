"""`Chunks` reads a committed state as a dump, and `Loading` builds one from a dump. The store may change meanwhile."""

cimport cython
from libc.string cimport memset
from posix.unistd cimport getpid

from tenure._core.vec cimport Vec


cdef class OfStore:
    def __cinit__(self):
        self.pid = getpid()

    def __init__(self):
        raise TypeError("this object cannot be created directly: get it from the store's owner")

    def __dealloc__(self):
        if self.pid == getpid():
            store_release(self.store)


@cython.final
cdef class Chunks(OfStore):
    """An iterator over the chunks of a dump, as bytes. Only one thread at a time may use it."""

    def __dealloc__(self):
        if self.pid == getpid():
            dump_free(self.dump)

    def __iter__(self):
        return self

    def __next__(self):
        cdef Vec[char] out
        cdef int code
        if self.finished:
            raise StopIteration
        memset(&out, 0, sizeof(out))
        with nogil:
            code = dump_read(self.dump, &out, self.goal_bytes)
        try:
            if code != DUMP_MORE and code != DUMP_END:
                raise MemoryError("cannot allocate memory for a dump")
            self.finished = code == DUMP_END
            return out.data[:out.size]
        finally:
            out.release()


cdef Chunks dump_chunks_new(Store* store, size_t goal_bytes):
    cdef Chunks chunks = Chunks.__new__(Chunks)
    chunks.dump = dump_new(store.versions)
    if chunks.dump == NULL:
        raise MemoryError("cannot allocate memory for a dump")
    chunks.store = store_retain(store)
    chunks.goal_bytes = goal_bytes
    return chunks


cdef int check_load_code(int code, str otherwise) except -1:
    if code == DUMP_NO_MEMORY:
        raise MemoryError("cannot allocate memory to load a dump")
    if code != DUMP_MORE:
        raise ValueError(otherwise)
    return 0


@cython.final
cdef class Loading(OfStore):
    """A state that is being built from a dump.

    No reader sees the state until the store's writer publishes it (`load_adopt`). The methods raise ValueError for an
    invalid dump.
    """

    def __dealloc__(self):
        if self.pid == getpid():
            load_free(self.load)

    def feed(self, bytes chunk not None) -> None:
        """Load the next chunk of the dump."""
        cdef const char* data = chunk
        cdef size_t size = len(chunk)
        cdef int code
        with nogil:
            code = load_feed(self.load, data, size)
        check_load_code(code, "the data is not a dump")

    def end(self) -> None:
        """Check that the dump was complete."""
        check_load_code(load_end(self.load), "the dump is incomplete")


cdef Loading begin_loading(Store* store):
    cdef Loading loading = Loading.__new__(Loading)
    loading.load = load_new(store.versions)
    if loading.load == NULL:
        raise MemoryError("cannot allocate memory to load a dump")
    loading.store = store_retain(store)
    return loading
