"""A stall limit for tests that write much data and keep the default election timeout."""

BUSY_STALL_S = 30.0
