"""Changes of membership as bytes: the payload of an entry of kind ENTRY_CONF_CHANGE or ENTRY_CONF_CHANGE_V2."""

from tenure._core.blob cimport Blob
from tenure._raft.types cimport ConfChange, Entry

# Returns ERR_BAD_CHANGE if the change is malformed regardless of the configuration, and otherwise OK.
cdef int conf_change_check(const ConfChange* change) noexcept nogil
# Encodes a well-formed change. Returns null for an empty change, and also if out of memory; `code` is then ERR_MEMORY.
cdef Blob* conf_change_encode(const ConfChange* change, int* code) noexcept nogil
# Decodes an entry and returns a Code. The contexts in `into` point into the entry's payload, and live as long as it does.
cdef int conf_change_decode(const Entry* entry, ConfChange* into) noexcept nogil
