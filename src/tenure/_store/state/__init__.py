"""A store's state and the operations on it: effects, expiry, eviction, compaction and dumps."""
