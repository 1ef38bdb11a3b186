"""Iterates over the effects in a log entry, for code that applies or reports them. `effects.pxd` has the format."""

from libc.stdint cimport uint32_t, uint64_t

from tenure._store.tree.codec cimport Reader
from tenure._store.tree.node cimport Key

cdef enum:
    ALL_DATABASES = 0xFF        # of flush: those that clients choose from
    MAX_VALUE = 1 << 29        # bytes, as with Redis: what any build may have stored

cdef enum Effect:
    # These numbers are stored in logs, so their meanings must never change.
    EFFECT_ATOMIC_WRITE = 1
    EFFECT_TIME = 2             # ms
    EFFECT_STRING = 3           # database, key, instant, value
    EFFECT_DROP = 4             # database, key
    EFFECT_END = 5              # database, key, instant
    EFFECT_SPLICE = 6           # database, key, offset, number of bytes removed, bytes inserted
    EFFECT_ELEMENT = 7          # database, key, type, element's key, value
    EFFECT_LOSE = 8             # database, key, element's key without its sort prefix
    EFFECT_MOVE = 9             # database, key, database, key; overwrites the target
    EFFECT_COPY = 10            # the same, but the source is kept
    EFFECT_FLUSH = 11           # database or ALL_DATABASES
    EFFECT_SWAP = 12            # database, database
    EFFECT_MESSAGE = 13         # kind, channel, text: delivered where it is applied, and changes nothing
    # From here on builds differ: each of these is written only once every member knows it (`Head.kinds`).
    EFFECT_MORE = 14            # element's key, value: into the collection of the ELEMENT or MORE right before it
    EFFECT_DATE = 15            # offset of the date, as `offset_number` has it
    EFFECT_FIELD_END = 16       # database, key, instant, field of a hash
    EFFECT_LOSE_RANGE = 17      # database, key, rank of the first element, how many; not of a hash
    EFFECT_LOSE_MORE = 18       # element's key: from the collection of the LOSE or LOSE_MORE right before it
    EFFECT_KINDS = 19

cdef struct Change:
    # One effect as it was read.
    uint32_t kind
    uint32_t database
    uint32_t other              # database, or the type of a collection
    uint64_t number             # an instant, an offset in a string, or a rank
    uint64_t gone
    Key key
    Key second                  # key, element
    Key value

# Decodes the next effect. `c` is the one before it, or an EFFECT_ATOMIC_WRITE at the beginning. `r.bad`: it is damaged,
# or of a kind that this build does not know.
cdef void take_change(Reader* r, Change* c) noexcept nogil
