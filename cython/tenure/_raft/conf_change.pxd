# Encodes and decodes membership changes: the payload of an entry of kind ENTRY_CONF_CHANGE or ENTRY_CONF_CHANGE_V2.
#
# Each member in a change may have a *context*: opaque bytes, usually the member's address.

from tenure._core.blob cimport Blob
from tenure._raft.types cimport ConfChange, Entry

# Returns ERR_BAD_CHANGE if the change is malformed regardless of the configuration, and otherwise OK.
cdef int conf_change_check(const ConfChange* change) noexcept nogil
# Encodes a well-formed change. Returns null with `code` OK for an empty change, and null with ERR_MEMORY if out of memory.
cdef Blob* conf_change_encode(const ConfChange* change, int* code) noexcept nogil
# Decodes an entry and returns a Code. The contexts in `into` point into the entry's payload, and live as long as it does.
cdef int conf_change_decode(const Entry* entry, ConfChange* into) noexcept nogil
