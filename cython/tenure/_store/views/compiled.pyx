"""Read-only views of a store for other threads and processes.

These files form one extension module, and are included in dependency order.
"""

include "journal_summary.pyx"    # which effects concern watchers
include "journal.pyx"            # the ring of applied entries
include "received.pyx"           # keys that uncommitted entries may change
include "reading.pyx"            # looks up keys in a committed state
include "held_state.pyx"         # snapshots for Python
include "attached.pyx"           # reads from another process
include "watching.pyx"           # reports changes to Python
include "read_sets.pyx"         # whether what a client has read still holds
