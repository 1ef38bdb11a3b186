"""Building blocks for `store.cached` and the Django cache: cache keys, single-flight computation, outage handling."""
