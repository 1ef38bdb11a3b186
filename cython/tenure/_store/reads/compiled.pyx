"""The fast paths of Python's and C's reads.

These files are one extension module. Each comes after those that it needs.
"""

include "native_reads.pyx"      # reads for the C interface
include "copy_reads.pyx"        # reads of a copy that follows a log kept elsewhere
include "hash_slots.pyx"        # which group owns a key
include "lease_reads.pyx"       # reads under a lease or a grant
include "json_reads.pyx"        # `store.json.get`
include "limit_shortcut.pyx"    # the usual case of a rate limit
include "settings_reads.pyx"    # a field of a settings object
