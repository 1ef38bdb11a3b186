"""Rate limits. `calls.py` defines the store's methods, and `limiter.py` explains when a process can decide locally."""
