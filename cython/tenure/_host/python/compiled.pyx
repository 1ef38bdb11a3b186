"""The classes through which Python drives a host.

These files form one extension module, and are listed in dependency order.
"""

include "completions.pyx"     # returns outcomes to Python
include "answer.pyx"          # a lightweight future
include "loop_inbox.pyx"      # the pending calls of one event loop
include "caller.pyx"          # submits a call, and waits for it
include "awaited_reads.pyx"   # the fast path of reads without a lease
include "group_core.pyx"      # a member's handle
include "options.pyx"         # copies the settings
include "host_core.pyx"       # a host's handle
include "machine_edge.pyx"    # the work of a Python state machine's thread
