"""`Greeter`: accepts the connections to `member.sock` in a thread that never needs the GIL.

The process that runs a shared member, its *holder*, may be a server's worker that keeps the GIL throughout a long call.
Meanwhile the holder's Python threads cannot answer the handshake of a new process. The new process then connects again,
and marks this second attempt by binding its socket to an address. The greeter answers such a connection with a prepared
handshake reply (`welcome`), and the descriptors that Python would send. Every other connection is passed on to Python.

Hazard A3, a socket that a fork leaves in two processes, is in docs/internals/design/0012-attached-processes.md.
"""

cimport cython
from libc.errno cimport ESRCH
from libc.stdlib cimport calloc, free
from posix.unistd cimport usleep

from tenure._core.compiled cimport RANK_VITAL, is_reserved_descriptor
from tenure._core.posix cimport EAGAIN, close, errno, getpid, pthread_join, pthread_t, thread_start
from tenure._net.socket cimport SHUT_RDWR, SOCK_CLOEXEC, accept4, shutdown, sockaddr, sockaddr_storage, socklen_t

import os


cdef extern from * nogil:
    """
    #include <poll.h>
    #include <pthread.h>
    #include <string.h>
    #include <sys/socket.h>
    static void send_with_descriptors(int to, const char* bytes, size_t size, const int* fds, size_t count) noexcept {
        alignas(cmsghdr) char control[CMSG_SPACE(3 * sizeof(int))] = {};
        iovec data = {const_cast<char*>(bytes), size};
        msghdr message = {};
        message.msg_iov = &data;
        message.msg_iovlen = 1;
        message.msg_control = control;
        message.msg_controllen = CMSG_SPACE(count * sizeof(int));
        cmsghdr* head = CMSG_FIRSTHDR(&message);
        head->cmsg_level = SOL_SOCKET;
        head->cmsg_type = SCM_RIGHTS;
        head->cmsg_len = CMSG_LEN(count * sizeof(int));
        memcpy(CMSG_DATA(head), fds, count * sizeof(int));
        sendmsg(to, &message, MSG_DONTWAIT | MSG_NOSIGNAL);
    }
    static bool await_connection(int listener) noexcept {
        pollfd arrivals = {listener, POLLIN, 0};
        return poll(&arrivals, 1, -1) < 0 || arrivals.revents == POLLIN;
    }
    static pthread_mutex_t forks = PTHREAD_MUTEX_INITIALIZER;
    static void delay_forks() noexcept { pthread_mutex_lock(&forks); }
    static void allow_forks() noexcept { pthread_mutex_unlock(&forks); }
    static int watch_forks() noexcept { return pthread_atfork(delay_forks, allow_forks, allow_forks); }
    """
    # Sends `bytes` with at most three descriptors. After a failure, the other process sees its connection end, and connects
    # again.
    void send_with_descriptors(int to, const char* bytes, size_t size, const int* fds, size_t count) noexcept
    # waits for a connection; returns False if the listener was shut down
    bint await_connection(int listener) noexcept
    void delay_forks() noexcept
    void allow_forks() noexcept
    int watch_forks() noexcept

cdef enum:
    ACCEPT_RETRY_DELAY_US = 20_000  # the delay before accepting again, when out of descriptors or memory

cdef struct GreeterState:
    int listener
    int to_python
    int channel_listener
    # the `Exporter`'s state, for sharing the store's memory; null if the store cannot be shared
    void* export
    const char* handshake_reply
    size_t handshake_reply_bytes

if watch_forks() != 0:
    raise MemoryError("cannot allocate memory for a fork handler")


cdef void send_handshake_reply(const GreeterState* g, int connection) noexcept nogil:
    cdef ReaderDescriptors memory
    cdef int fds[3]
    cdef int failure = ESRCH if g.export == NULL else export_admit(g.export, &memory)
    fds[0] = g.channel_listener
    if failure == ESRCH:
        send_with_descriptors(connection, g.handshake_reply, g.handshake_reply_bytes, fds, 1)
    elif failure == 0:
        fds[1], fds[2] = memory.store_fd, memory.slots_fd
        send_with_descriptors(connection, g.handshake_reply, g.handshake_reply_bytes, fds, 3)
        close(memory.store_fd)
        close(memory.slots_fd)


cdef bint accept_next_connection(const GreeterState* g) noexcept nogil:
    """Accept one connection, and answer it or pass it to Python. Returns False if out of descriptors or memory."""
    cdef sockaddr_storage address
    cdef socklen_t bytes = sizeof(address)
    cdef int connection = accept4(g.listener, <sockaddr*>&address, &bytes, SOCK_CLOEXEC)
    if connection < 0:
        return errno == EAGAIN
    if bytes <= sizeof(address.ss_family):
        send_with_descriptors(g.to_python, b"\0", 1, &connection, 1)
    elif not is_reserved_descriptor(connection, RANK_VITAL):
        send_handshake_reply(g, connection)
    close(connection)
    return True


cdef void* greeter_body(void* argument) noexcept nogil:
    cdef const GreeterState* g = <const GreeterState*>argument
    cdef bint accepted
    while await_connection(g.listener):
        # No fork while the accepted socket is open here: the child's copy would keep the connection open after this
        # process exits (hazard A3).
        delay_forks()
        accepted = accept_next_connection(g)
        allow_forks()
        if not accepted:
            usleep(ACCEPT_RETRY_DELAY_US)
    return NULL


@cython.final
@cython.no_gc_clear             # the garbage collector must not clear `kept`: the greeter's thread uses those objects
cdef class Greeter:
    """A thread that accepts other processes' connections on a non-blocking listening socket.

    All descriptors given to the constructor must stay open until `close`.
    """
    cdef GreeterState* greeting
    cdef pthread_t thread
    cdef int pid
    cdef tuple kept

    def __cinit__(self, int listener, int to_python, int channel_listener, exporter, bytes welcome not None):
        """
        Args:
            listener: the listening socket.
            to_python: a datagram socket, which gets one message for each connection that Python serves.
            channel_listener: the datagram socket through which processes connect to the `LocalFrontEnd`.
            exporter: the store's `Exporter`, or None.
            welcome: the encoded handshake reply.
        """
        cdef void* export = NULL if exporter is None else exporter_state(exporter)
        cdef GreeterState* g = <GreeterState*>calloc(1, sizeof(GreeterState))
        cdef int failure
        if g == NULL:
            raise MemoryError("cannot allocate memory to accept attached processes")
        g[0] = GreeterState(listener, to_python, channel_listener, export, welcome, len(welcome))
        self.kept = (exporter, welcome)
        self.pid = getpid()
        failure = thread_start(&self.thread, b"tenure-greeter", 0, greeter_body, g)
        if failure != 0:
            free(g)
            raise OSError(failure, os.strerror(failure))
        self.greeting = g

    cdef void end(self) noexcept:
        cdef GreeterState* g = self.greeting
        self.greeting = NULL
        if g != NULL and self.pid == getpid():
            shutdown(g.listener, SHUT_RDWR)
            pthread_join(self.thread, NULL)     # returns promptly: the thread blocks only on the listener
        free(g)

    def __dealloc__(self):
        self.end()

    def close(self) -> None:
        """Shut the listener down and end the thread. Idempotent. In a forked child it does nothing."""
        self.end()
