# The loop of one host: the only thread that touches its members and sockets.

cdef enum:
    # The epoll token of the descriptor that wakes the loop. The transport's tokens differ by a tag in the high byte.
    WAKEUP_TOKEN = 0
