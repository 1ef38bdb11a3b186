# The states that a member pins for readers without a copy of the store, so that their later reads see the same version.
#
# A *pin* is a hold (tree/versions.pxd) that is found by its version, and shared by all clients that read that version. Nobody
# owns or releases it, so a client that dies costs no more than one that has finished. It lasts for a while after its last
# use, but only as long as there is memory for it. No result depends on a pin: a client whose state is gone has its read set
# checked against the newest state. See docs/internals/design/0032-pins.md.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._store.tree.compiled cimport Hold, Root, Versions

cdef extern from "<pthread.h>" nogil:
    ctypedef struct pthread_mutex_t:
        pass

cdef enum PinDuration:
    PIN_NOT_NEEDED = 0
    PIN_FOR_READ = 1            # for the next read of a snapshot
    PIN_FOR_PAGE = 2            # for the next page of a listing, which the client asks for at once
    PIN_FOR_LOOP = 3            # for a page that the client asks for once its program has used the previous one
    PIN_DURATION_COUNT = 4

cdef enum:
    MAX_CLIENT_PINS = 256

cdef struct ClientPin:
    Hold* hold                  # null if this entry is free
    uint64_t version
    int64_t ends_ns             # on the monotonic clock
    uint32_t duration           # the longest `PinDuration` that a reader has asked for
    uint32_t readers            # the commands that are reading the state now

cdef struct ClientPins:
    # These three are atomic, and change only under the mutex.
    uint64_t count
    uint64_t dropped            # how many pins have ended before their time
    uint64_t may_retain         # 1 while there are pins, and until the memory of the last one has been freed
    pthread_mutex_t mutex
    bint is_closed              # the memory is needed for other readers. Only the store's writer changes this.
    # Only the store's writer uses the next two.
    int64_t next_trim_ns
    uint64_t others_bytes       # the least that old states have taken since the table was last empty
    ClientPin entries[<int>MAX_CLIENT_PINS]

# The next four functions are thread-safe.
# Pins `root`, which must be published, and readable during the call. Returns False if the table has no space for it.
cdef bint client_pins_add(ClientPins* pins, Versions* v, const Root* root, uint32_t duration) noexcept nogil
# Returns the pin of `version`, or null. Its state stays readable until `client_pins_leave`.
cdef ClientPin* client_pins_enter(ClientPins* pins, uint64_t version) noexcept nogil
cdef void client_pins_leave(ClientPins* pins, ClientPin* pin, uint32_t duration) noexcept nogil
cdef void client_pins_drop_all(ClientPins* pins, Versions* v) noexcept nogil
