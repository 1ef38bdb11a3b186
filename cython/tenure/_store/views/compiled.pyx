"""What other threads and processes see of a store.

These files are one extension module. Each comes after those that it needs.
"""

include "journal_summary.pyx"    # which effects concern watchers
include "journal.pyx"            # the ring of applied entries
include "received.pyx"           # keys that uncommitted entries may change
include "reading.pyx"            # looks up keys in a committed state
include "held_state.pyx"         # a state that Python keeps reading
include "attached.pyx"           # reads from another process
include "watching.pyx"           # reports changes to Python
