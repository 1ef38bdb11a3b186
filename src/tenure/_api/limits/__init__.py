"""Rate limits. `calls.py` has the calls of a store, and `limiter.py` the rules by which a process decides alone."""
