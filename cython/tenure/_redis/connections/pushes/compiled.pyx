"""Messages that the server pushes to clients.

These files form one extension module, and are included in dependency order.
"""

include "tracking.pyx"         # invalidations for client-side caches
include "subscriptions.pyx"    # published messages
