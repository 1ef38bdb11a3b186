# The tips of COMMAND that tell cluster clients where to send a command, and how to merge the replies. Thread-safe.

from libc.stdint cimport int32_t

cdef struct RoutingTips:
    const char* name             # the command's name in the command table
    const char* request_policy
    const char* response_policy  # null for the client's default policy
    int32_t arity                # nonzero only for a subcommand that its container runs, and that has no row in the table
