"""`tenure bench --leases`: reads under a lease against ReadIndex, with a delay between the members."""
