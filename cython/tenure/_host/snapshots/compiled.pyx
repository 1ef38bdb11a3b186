"""When snapshots are taken, and how they reach other members.

These files form one extension module, and are listed in dependency order.
"""

include "newcomers.pyx"     # when a peer needs a snapshot instead of old entries
include "spacing.pyx"       # postpones the snapshots of large stores
include "scheduling.pyx"    # snapshot timing and log compaction
include "transfer.pyx"      # sends and receives snapshots
