"""What `store.cached` and Django's cache are made of: keys, computing a value once, and surviving an outage."""
