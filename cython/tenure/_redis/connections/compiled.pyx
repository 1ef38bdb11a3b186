"""The Redis front end: its listener, clients and threads.

These files form one extension module, and are included in dependency order.
"""

include "dispatch.pyx"    # checks a request, and chooses where it runs
include "withdrawals.pyx"  # the writes that a client has given up on
include "clients.pyx"     # the sockets and buffers of one thread
include "stops.pyx"       # graceful shutdown
include "threads.pyx"     # the I/O threads
include "front.pyx"       # the listener and the main loop's callbacks
include "edge.pyx"        # the front end for Python
