"""The Redis front end: its listener, clients and threads.

These files are one extension module. Each comes after those that it needs.
"""

include "dispatch.pyx"    # checks a request, and chooses where it runs
include "clients.pyx"     # the sockets and buffers of one thread
include "stops.pyx"       # what clients may finish when the member stops
include "threads.pyx"     # the I/O threads
include "front.pyx"       # the listener, and the order of a pass
include "edge.pyx"        # the front end for Python
