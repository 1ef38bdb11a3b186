"""When snapshots are taken, and how they reach other members.

These files are one extension module. Each comes after those that it needs.
"""

include "newcomers.pyx"     # when a peer needs a snapshot instead of old entries
include "scheduling.pyx"    # when to take one, and how much log to keep
include "transfer.pyx"      # sends and receives one
