"""A member's structs, and the parts that they contain.

These files form one extension module, and are listed in dependency order.
"""

include "disk_lag.pyx"     # a leader's slow disk
include "lost_terms.pyx"   # terms that an unsynced log has lost
include "roster.pyx"       # the members' addresses
include "timings.pyx"      # latencies, and lapses of the lease
include "waiter.pyx"       # how a caller learns an outcome
