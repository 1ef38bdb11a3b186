"""What clients receive unasked.

These files are one extension module. Each comes after those that it needs.
"""

include "tracking.pyx"         # invalidations for client-side caches
include "subscriptions.pyx"    # published messages
