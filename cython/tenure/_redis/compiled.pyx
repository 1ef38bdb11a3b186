"""Shared infrastructure for Redis commands: the command table, validation and call helpers.

These files form one extension module, and are included in dependency order.
"""

include "call.pyx"               # finds keys, parses arguments and replies
include "blocked.pyx"            # the timeouts of blocking commands
include "keyspace_events.pyx"    # emits keyspace events
include "table.pyx"              # the command table
include "execute.pyx"            # checks and runs a command
include "key_arguments.pyx"      # which arguments are keys
include "ownership.pyx"          # the slot of a request
include "patterns.pyx"           # glob patterns
include "random.pyx"             # random numbers and samples
