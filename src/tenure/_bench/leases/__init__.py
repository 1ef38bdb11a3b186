"""`tenure bench --leases`: compares lease reads with ReadIndex reads at several simulated network delays."""
