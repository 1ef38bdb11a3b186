"""Lets other processes on this machine use a member.

These files form one extension module, and are listed in dependency order.
"""

include "exporter.pyx"       # shares the store's memory
include "greeter.pyx"        # accepts connections
include "local_front.pyx"    # serves writes and fences
