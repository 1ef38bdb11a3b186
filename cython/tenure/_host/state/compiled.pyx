"""A member's structs, and the parts that they contain.

These files form one extension module, and are listed in dependency order.
"""

include "disk_lag.pyx"     # a leader's slow disk
include "lost_tail.pyx"    # whether to start with a truncated log
include "roster.pyx"       # the members' addresses
include "timings.pyx"      # latencies, and lapses of the lease
include "waiter.pyx"       # how a caller learns an outcome
