"""A store's state, and all that changes it: effects, expiry, eviction, compaction and dumps."""
