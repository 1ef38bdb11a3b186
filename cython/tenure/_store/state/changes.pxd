"""Iterates over the effects in a log entry, for code that applies or reports them. `effects.pxd` has the format."""

from libc.stdint cimport uint32_t, uint64_t

from tenure._store.tree.codec cimport Reader
from tenure._store.tree.node cimport Key

cdef enum:
    ALL_DATABASES = 0xFF        # in EFFECT_FLUSH: all client databases
    MAX_VALUE = 1 << 29        # bytes, as in Redis: the largest value that any build may have stored

cdef enum Effect:
    # These numbers are stored in logs, so their meanings must never change. Each comment lists the effect's fields.
    EFFECT_ATOMIC_WRITE = 1
    EFFECT_TIME = 2             # the group's time in milliseconds
    EFFECT_STRING = 3           # database, key, expiry, value
    EFFECT_DROP = 4             # database, key
    EFFECT_END = 5              # database, key, expiry
    EFFECT_SPLICE = 6           # database, key, offset, number of bytes removed, bytes inserted
    EFFECT_ELEMENT = 7          # database, key, type, element's key, value
    EFFECT_LOSE = 8             # database, key, element's key without its sort prefix
    EFFECT_MOVE = 9             # database, key, database, key; overwrites the target
    EFFECT_COPY = 10            # database, key, database, key; overwrites the target and keeps the source
    EFFECT_FLUSH = 11           # database or ALL_DATABASES
    EFFECT_SWAP = 12            # database, database
    EFFECT_MESSAGE = 13         # kind, channel, text; each member delivers it when applying, and no key changes
    # Not all builds know the following kinds. Each is written only once every member knows it (`Head.kinds`).
    EFFECT_MORE = 14            # element's key, value: into the collection of the ELEMENT or MORE right before it
    EFFECT_DATE = 15            # the date's offset from the group's time, encoded by `offset_number`
    EFFECT_FIELD_END = 16       # database, key, expiry, field of a hash
    EFFECT_LOSE_RANGE = 17      # database, key, rank of the first element, how many; not of a hash
    EFFECT_LOSE_MORE = 18       # element's key: from the collection of the LOSE or LOSE_MORE right before it
    EFFECT_KINDS = 19

cdef struct Change:
    # One decoded effect.
    uint32_t kind
    uint32_t database
    uint32_t other              # the second database, or the type of a collection
    uint64_t number             # a time or an expiry, an offset in a string, or a rank
    uint64_t gone               # how many bytes or elements are removed
    Key key
    Key second                  # the target key, an element's key, a hash field, or a channel
    Key value

# Decodes the next effect into `c`. On entry, `c` must hold the previous effect, or have the kind EFFECT_ATOMIC_WRITE at the
# start of an entry. Sets `r.bad` if the effect is damaged, or of a kind that this build does not know.
cdef void take_change(Reader* r, Change* c) noexcept nogil
