"""A client's commands under way.

These files are one extension module. Each comes after those that it needs.
"""

include "polls.pyx"      # polls of prefixes
include "ops.pyx"        # commands that cannot be answered at once
include "pauses.pyx"     # CLIENT PAUSE
include "rights.pyx"     # a client's permissions
include "reading.pyx"    # read-only commands
include "replies.pyx"    # the queue of replies
include "tagged.pyx"     # tagged waits
