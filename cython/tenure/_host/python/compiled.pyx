"""The classes through which Python drives a host.

These files are one extension module. Each comes after those that it needs.
"""

include "completions.pyx"     # how outcomes come back
include "answer.pyx"          # what a task waits for
include "loop_inbox.pyx"      # the pending calls of one event loop
include "caller.pyx"          # submits a call, and waits for it
include "group_core.pyx"      # a member's handle
include "options.pyx"         # copies the settings
include "host_core.pyx"       # a host's handle
include "machine_edge.pyx"    # the work of a Python state machine's thread
