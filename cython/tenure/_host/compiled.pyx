"""The host: the loop that runs members, and connects them to disks, peers and callers.

These files form one extension module, and are listed in dependency order.
"""

include "apply.pyx"          # the apply loop
include "front_end.pyx"      # the base class of protocol servers
include "headroom.pyx"       # whether the disk and the memory allow a longer log
include "link_watch.pyx"     # links that are down, silent or slow
include "arrivals.pyx"       # messages from peers
include "submissions.pyx"    # calls from other threads
include "loop.pyx"           # the loop
include "host.pyx"           # creating, starting and stopping a host
