# Keeps a reserve of file descriptors, so that connections cannot use up those that the member's files need. Thread-safe.
#
# A connection's `ConnectionRank` is its priority: lower ranks are refused first.

cdef enum ConnectionRank:
    RANK_OPTIONAL = 0   # an optional connection: the connecting process also works without it
    RANK_CLIENT = 1     # Redis and DynamoDB clients
    RANK_VITAL = 2      # peers, operators, and the connections that an attached process needs

# Whether `fd`, the descriptor of a new connection, is among the highest numbers, which a connection of this `rank` may
# not use. If so, the listener must refuse the connection.
cdef bint is_reserved_descriptor(int fd, ConnectionRank rank) noexcept nogil
