"""The parts of `store.cached` and of Django's cache: building keys, computing a value once, and surviving outages."""
