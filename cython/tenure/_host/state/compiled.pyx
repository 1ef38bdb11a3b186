"""A member's structs, and the parts that they contain.

These files are one extension module. Each comes after those that it needs.
"""

include "disk_lag.pyx"     # a leader's slow disk
include "lost_tail.pyx"    # whether to start with a log that has lost its end
include "roster.pyx"       # the members' addresses
include "timings.pyx"      # latencies, and lapses of the lease
include "waiter.pyx"       # how a caller learns an outcome
