# The tips of COMMAND that tell cluster clients where to send a command, and how to merge the replies. Any thread.

from libc.stdint cimport int32_t

cdef struct RoutingTips:
    const char* name            # of the command, as in the table
    const char* request
    const char* response        # null: the client's default
    int32_t arity               # nonzero only for a subcommand that its container runs, and that has no row in the table
