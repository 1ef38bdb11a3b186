"""Drivers that let tests call compiled code.

These files form one extension module, and are included in dependency order.
"""

include "buffer_driver.pyx"       # the network's buffer
include "queue_driver.pyx"        # the queue
include "core_stress.pyx"         # tight loops over the primitives
include "handshake_driver.pyx"    # the frames of the handshake
include "endpoint.pyx"            # a transport with a loop of its own
include "file_faults.pyx"         # file I/O fault injection
include "redis_driver.pyx"        # Redis commands without a server
include "resp_driver.pyx"         # the RESP parser and its replies
include "tree_stress.pyx"         # stress tests for the tree
