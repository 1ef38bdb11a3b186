"""The loop of one host: the only thread that touches its members and sockets."""

cdef enum:
    WAKEUP_TOKEN = 0            # the wakeup descriptor's epoll token; the transport's tokens have a tag in the high byte


# The body of the thread; `argument` is the Host.
cdef void* loop_body(void* argument) noexcept nogil
