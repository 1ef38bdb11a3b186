"""The descriptors that listeners leave free, so that connections cannot take those of the member's files. Any thread."""

cdef enum Rank:
    RANK_EXTRA = 0      # a further connection of a process that can do without it
    RANK_CLIENT = 1     # Redis and DynamoDB
    RANK_VITAL = 2      # peers, operators, and the connections that an attached process needs

# Whether a listener must refuse the connection that has just got the descriptor `fd`.
cdef bint takes_reserve(int fd, Rank rank) noexcept nogil
