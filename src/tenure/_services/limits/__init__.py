"""Rate limits. See `calls.py` for the store's methods, and `limiter.py` for when a request can be allowed locally."""
