"""Clients' pending commands.

These files form one extension module, and are included in dependency order.
"""

include "polls.pyx"      # long polls on key prefixes
include "ops.pyx"        # commands that cannot be answered at once
include "pauses.pyx"     # CLIENT PAUSE
include "rights.pyx"     # a client's permissions
include "reading.pyx"    # read-only commands
include "replies.pyx"    # the queue of replies
include "tagged.pyx"     # tagged waits
