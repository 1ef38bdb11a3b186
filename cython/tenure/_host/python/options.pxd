# Converts named settings to a host's configuration structs.

from libc.stdint cimport int64_t, uint32_t, uint64_t

cdef struct WalOptions:
    uint64_t segment_bytes
    bint sync
    uint64_t snapshot_every
    uint64_t snapshot_hold_bytes
    uint64_t max_memory_bytes
    uint64_t default_memory_bytes   # the limit if none is set; 0 = none
    bint uses_stored_settings       # false if the member was started without the store's configuration
    uint64_t max_value_bytes
    uint32_t eviction_policy
    uint32_t evictable_databases    # a bit for each database whose keys may be evicted
    # How long after a quorum read the member keeps asking the leader for grants; 0 = never.
    int64_t grants_wanted_ns
    bint tells_address              # this member announces its address, so that peers dial that address
