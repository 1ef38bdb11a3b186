"""The front end for attached processes: their writes and fences reach the host's loop without Python.

A process makes a socket pair and sends one end through the *channel listener*, a datagram socket that it got in its handshake.
So only processes that may read the whole store can connect. A connection carries any number of requests at once:

    request    RequestHead, then `size` bytes: a store request that is safe to retry (`_store/deduplication.pxd`)
    reply      ReplyHead, then `size` bytes: the store's answer

Each request gets one reply with the same tag. The client enforces its own timeouts: it sends GIVE_UP, and the reply says
whether the request may still take effect. When a connection ends, all its requests are cancelled. Only the loop thread runs
this code, except for `exchange`, which the client calls.

A connection that would use a reserved descriptor (`_core/reserve.pxd`) is refused, by an error reply to its first
request, which has tag 1. One byte accompanies each socket through the channel listener. That byte is 1 if the process
cannot work without the connection.
"""

cimport cython
from libc.stdint cimport SIZE_MAX, int32_t, int64_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, strlen

from tenure._core.blob cimport Blob, blob_new, blob_release
from tenure._core.compiled cimport RANK_OPTIONAL, RANK_VITAL, clock_now_ns, is_reserved_descriptor
from tenure._core.posix cimport (
    EAGAIN, EINTR, EPOLLIN, EPOLLOUT, EPOLL_CTL_ADD, EPOLL_CTL_DEL, EPOLL_CTL_MOD, close, epoll_ctl, epoll_event, errno,
)
from tenure._core.vec cimport Vec
from tenure._host.compiled cimport FIRST_FRONT_TAG, FrontCallbacks, FrontEnd, HostContext
from tenure._host.group.compiled cimport member_read
from tenure._host.requests.compiled cimport forwarder_submit, forwarder_tick
from tenure._host.requests.repetition cimport AWAIT_APPLY, REPEATABLE
from tenure._host.state.compiled cimport (
    OUTCOME_CLOSED, OUTCOME_FAILED, OUTCOME_GIVEN_UP, OUTCOME_UNKNOWN, PHASE_GIVEN_UP, PHASE_OPEN, Caller, Completion,
)
from tenure._net.compiled cimport (
    Buffer, buffer_commit, buffer_consume, buffer_free_bytes, buffer_front, buffer_release, buffer_reserve, buffer_size,
)
from tenure._net.socket cimport MSG_NOSIGNAL, SHUT_RDWR, recv, send, shutdown
from tenure._raft.types cimport ERR_MEMORY, OK


cdef extern from * nogil:
    """
    #include <string.h>
    #include <sys/socket.h>
    static int receive_descriptor(int from, char* byte) noexcept {
        alignas(cmsghdr) char control[CMSG_SPACE(sizeof(int))];
        iovec data = {byte, 1};
        msghdr message = {};
        message.msg_iov = &data;
        message.msg_iovlen = 1;
        message.msg_control = control;
        message.msg_controllen = CMSG_LEN(sizeof(int));
        if (recvmsg(from, &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC) < 0) return -1;
        cmsghdr* head = CMSG_FIRSTHDR(&message);
        int fd = -1;
        if (head && head->cmsg_type == SCM_RIGHTS && head->cmsg_len == CMSG_LEN(sizeof fd))
            memcpy(&fd, CMSG_DATA(head), sizeof fd);
        return fd;
    }
    """
    const int MSG_DONTWAIT
    # Returns the received descriptor; -1 if none has arrived, or this process has too many open files.
    int receive_descriptor(int channel_listener, char* byte) noexcept


cdef extern from "<poll.h>" nogil:
    const short POLLIN
    struct pollfd:
        int fd
        short events
    int poll(pollfd* fds, unsigned long count, int timeout_ms) noexcept


cdef enum:
    KIND_CALL = 1
    KIND_FENCE = 2
    KIND_GIVE_UP = 3
    READ_BYTES = 1 << 14
    FIRST_READ_BYTES = 1 << 10       # how many bytes of a reply `exchange` reads at most; most replies are shorter
    MAX_IDLE_BUFFER_BYTES = 1 << 17  # a client's buffer is freed when it becomes empty, if its capacity exceeds this

CALL = KIND_CALL
FENCE = KIND_FENCE
GIVE_UP = KIND_GIVE_UP

cdef struct RequestHead:
    uint32_t size
    uint32_t kind
    uint64_t tag

cdef struct ReplyHead:
    uint32_t size
    int32_t code
    uint64_t tag
    uint64_t index
    uint64_t term

cdef struct Request:
    Completion completion       # must be first: the callback casts this field's address to the Request
    Client* client              # null if the client has cancelled or left; `on_request_done` then frees the request
    uint64_t tag
    Request* older
    Request* newer

cdef struct Client:
    LocalFront* local
    int fd
    Buffer input
    Buffer output
    Request* oldest
    Request* newest
    bint awaits_writable        # the socket is registered for EPOLLOUT
    bint broken                 # the next flush closes the connection
    bint needs_flush            # the client is in the list `LocalFront.flush_list`, which the next `local_flush` processes
    Client* next_to_flush

cdef struct LocalFront:
    HostContext context
    int channel_listener
    Vec[Client*] clients        # indexed by file descriptor; null = no client
    Client* flush_list
    bint stopping
    bint has_cancellations      # a client has cancelled a request, and the forwarder has not been notified yet


cdef bint update_epoll(LocalFront* local, int operation, int fd, uint32_t events) noexcept nogil:
    cdef epoll_event event
    event.events = events
    event.data.u64 = <uint64_t>(FIRST_FRONT_TAG + local.context.number) << 56 | <uint64_t>fd
    return epoll_ctl(local.context.epoll_fd, operation, fd, &event) == 0


cdef void schedule_flush(Client* c) noexcept nogil:
    if not c.needs_flush:
        c.needs_flush = True
        c.next_to_flush = c.local.flush_list
        c.local.flush_list = c


# ------------------------------------------------------------------------------------------------------------ requests

cdef void queue_reply(Request* r, int32_t code, uint64_t index, uint64_t term, Blob* value) noexcept nogil:
    """Queue the reply to a request, and unlink the request from its client."""
    cdef Client* c = r.client
    cdef ReplyHead head = ReplyHead(value.size if value != NULL else 0, code, r.tag, index, term)
    cdef char* into = buffer_reserve(&c.output, sizeof(head) + head.size, SIZE_MAX)
    cdef Vec[char] out
    out.borrow(into, buffer_free_bytes(&c.output) if into != NULL else 0)
    if out.append(&head, sizeof(head)) and (value == NULL or out.append(value.bytes(), head.size)):
        buffer_commit(&c.output, out.size)
    else:
        c.broken = True
    schedule_flush(c)
    r.client = NULL
    if r.older == NULL:
        c.oldest = r.newer
    else:
        r.older.newer = r.newer
    if r.newer == NULL:
        c.newest = r.older
    else:
        r.newer.older = r.older


cdef void on_request_done(
        Completion* self, int32_t code, uint64_t index, uint64_t term, uint64_t leader, Blob* value) noexcept nogil:
    cdef Request* r = <Request*>self
    if r.client != NULL:
        queue_reply(r, code, index, term, value)
    blob_release(value)
    free(r)


cdef void cancel_request(Request* r) noexcept nogil:
    r.client.local.has_cancellations = True
    queue_reply(r, OUTCOME_GIVEN_UP if r.completion.phase == PHASE_OPEN else OUTCOME_UNKNOWN, 0, 0, NULL)
    r.completion.phase = PHASE_GIVEN_UP


cdef void submit(LocalFront* local, Request* r, const RequestHead* head, const char* body) noexcept nogil:
    cdef Caller caller = Caller(NULL, &r.completion)
    cdef Blob* command
    if local.stopping or local.context.member.raft.failed != OK:
        on_request_done(&r.completion, OUTCOME_CLOSED if local.stopping else OUTCOME_FAILED, 0, 0, 0, NULL)
    elif head.kind == KIND_FENCE:
        member_read(local.context.member, &caller, clock_now_ns())
    else:
        command = blob_new(body, head.size)
        if command == NULL:
            on_request_done(&r.completion, ERR_MEMORY, 0, 0, 0, NULL)
        else:
            forwarder_submit(local.context.forwarder, command, &caller, AWAIT_APPLY | REPEATABLE)


cdef bint handle_request(Client* c, const RequestHead* head, const char* body) noexcept nogil:
    """Handle one request of a client. Returns False if the request is malformed, or if out of memory."""
    cdef Request* r = c.oldest
    if head.kind == KIND_GIVE_UP:
        while r != NULL and r.tag != head.tag:
            r = r.newer
        if r != NULL:
            cancel_request(r)
        return True
    if head.kind != KIND_FENCE and (head.kind != KIND_CALL or head.size == 0):
        return False
    r = <Request*>calloc(1, sizeof(Request))
    if r == NULL:
        return False
    r.completion.done = on_request_done
    r.client = c
    r.tag = head.tag
    r.older = c.newest
    if c.newest == NULL:
        c.oldest = r
    else:
        c.newest.newer = r
    c.newest = r
    submit(c.local, r, head, body)
    return True


# --------------------------------------------------------------------------------------------------------- connections

cdef void refuse_connection(int fd) noexcept nogil:
    """Refuse a connection. An error reply to its first request (tag 1) shows the client that nothing ran."""
    cdef const char* reason = b"the process that holds it has too many open files: raise its limit (ulimit -n)"
    cdef ReplyHead head = ReplyHead(<uint32_t>strlen(reason), OUTCOME_CLOSED, 1, 0, 0)
    cdef char frame[FIRST_READ_BYTES]
    memcpy(frame, &head, sizeof(head))
    memcpy(&frame[sizeof(head)], reason, head.size)
    send(fd, frame, sizeof(head) + head.size, MSG_DONTWAIT | MSG_NOSIGNAL)
    shutdown(fd, SHUT_RDWR)
    close(fd)


cdef void admit_client(LocalFront* local) noexcept nogil:
    cdef char is_vital = 0
    cdef int fd = receive_descriptor(local.channel_listener, &is_vital)
    cdef Client* c
    if fd < 0:
        return
    if is_reserved_descriptor(fd, RANK_VITAL if is_vital else RANK_OPTIONAL):
        refuse_connection(fd)
        return
    while local.clients.size <= <size_t>fd and local.clients.push(NULL):
        pass
    c = <Client*>calloc(1, sizeof(Client))
    if c == NULL or local.clients.size <= <size_t>fd or not update_epoll(local, EPOLL_CTL_ADD, fd, EPOLLIN):
        free(c)
        close(fd)
        return
    c.local = local
    c.fd = fd
    local.clients.data[fd] = c


cdef void consume(Buffer* buffer, size_t count) noexcept nogil:
    buffer_consume(buffer, count)
    if buffer_size(buffer) == 0 and buffer.capacity > MAX_IDLE_BUFFER_BYTES:
        buffer_release(buffer)


cdef bint receive_requests(Client* c) noexcept nogil:
    """Read from the socket, and handle each complete request. Returns False if the connection must be closed."""
    cdef char* into = buffer_reserve(&c.input, READ_BYTES, SIZE_MAX)
    cdef RequestHead head
    cdef ssize_t count
    if into == NULL:
        return False
    count = recv(c.fd, into, buffer_free_bytes(&c.input), MSG_DONTWAIT)
    if count <= 0:
        return count < 0 and (errno == EAGAIN or errno == EINTR)
    buffer_commit(&c.input, <size_t>count)
    while buffer_size(&c.input) >= sizeof(head):
        memcpy(&head, buffer_front(&c.input), sizeof(head))
        if buffer_size(&c.input) < sizeof(head) + head.size:
            break
        if not handle_request(c, &head, buffer_front(&c.input) + sizeof(head)):
            return False
        consume(&c.input, sizeof(head) + head.size)
    return True


cdef bint send_replies(Client* c) noexcept nogil:
    """Send as much of the queued replies as the socket takes. Returns False if the connection must be closed."""
    cdef ssize_t count
    if buffer_size(&c.output):
        count = send(c.fd, buffer_front(&c.output), buffer_size(&c.output), MSG_DONTWAIT | MSG_NOSIGNAL)
        if count >= 0:
            consume(&c.output, <size_t>count)
        elif errno != EAGAIN and errno != EINTR:
            return False
    if c.awaits_writable == (buffer_size(&c.output) != 0):
        return True
    c.awaits_writable = not c.awaits_writable
    return update_epoll(c.local, EPOLL_CTL_MOD, c.fd, EPOLLIN | EPOLLOUT if c.awaits_writable else EPOLLIN)


cdef void cancel_all_requests(Client* c) noexcept nogil:
    while c.oldest != NULL:
        cancel_request(c.oldest)


cdef void drop_client(Client* c) noexcept nogil:
    c.needs_flush = True        # keeps `schedule_flush` from listing a client that is about to be freed
    cancel_all_requests(c)
    # While a forked child has a copy of the socket, close() alone would neither remove it from epoll nor disconnect it.
    update_epoll(c.local, EPOLL_CTL_DEL, c.fd, 0)
    shutdown(c.fd, SHUT_RDWR)
    close(c.fd)
    c.local.clients.data[c.fd] = NULL
    buffer_release(&c.input)
    buffer_release(&c.output)
    free(c)


# --------------------------------------------------------------------------------------------------- loop callbacks

cdef void local_on_event(void* self, uint64_t token, uint32_t events) noexcept nogil:
    cdef LocalFront* local = <LocalFront*>self
    cdef int fd = <int><uint32_t>token
    cdef Client* c
    if fd == local.channel_listener:
        admit_client(local)
        return
    c = local.clients.data[fd]
    if events != EPOLLOUT and not receive_requests(c):
        c.broken = True
        # Cancel the client's requests now, not at the next flush, so that a client that has left acquires no lock.
        cancel_all_requests(c)
    schedule_flush(c)


cdef void local_serve(void* self, int64_t monotonic_ns) noexcept nogil:
    cdef LocalFront* local = <LocalFront*>self
    if local.has_cancellations:
        local.has_cancellations = False
        forwarder_tick(local.context.forwarder, monotonic_ns)   # notifies a remote leader of the cancellation at once


cdef bint local_flush(void* self) noexcept nogil:
    cdef LocalFront* local = <LocalFront*>self
    cdef Client* c
    while local.flush_list != NULL:
        c = local.flush_list
        local.flush_list = c.next_to_flush
        c.needs_flush = False
        if c.broken or not send_replies(c):
            drop_client(c)
    return local.has_cancellations


cdef void local_stop(void* self) noexcept nogil:
    (<LocalFront*>self).stopping = True


cdef void local_end(void* self) noexcept nogil:
    cdef LocalFront* local = <LocalFront*>self
    cdef size_t fd
    local_flush(local)
    for fd in range(local.clients.size):
        if local.clients.data[fd] != NULL:
            drop_client(local.clients.data[fd])


cdef void local_release(void* self) noexcept nogil:
    (<LocalFront*>self).clients.release()
    free(self)


@cython.final
cdef class LocalFrontEnd(FrontEnd):
    """Serves the connections that arrive on `channel_listener`, which must stay open until the host has stopped."""
    cdef int channel_listener

    def __cinit__(self, int channel_listener):
        self.channel_listener = channel_listener

    cdef int open(self, const HostContext* context, FrontCallbacks* calls) except -1:
        cdef LocalFront* local = <LocalFront*>calloc(1, sizeof(LocalFront))
        cdef int failure
        if local == NULL:
            raise MemoryError("cannot allocate memory for a front end")
        local.context = context[0]
        local.channel_listener = self.channel_listener
        if not update_epoll(local, EPOLL_CTL_ADD, self.channel_listener, EPOLLIN):
            failure = errno
            free(local)
            raise OSError(failure, "the host cannot watch the socket for attached processes")
        FrontEnd.open(self, context, calls)
        calls.self = local
        calls.on_event = local_on_event
        calls.serve = local_serve
        calls.flush = local_flush
        calls.stop = local_stop
        calls.end = local_end
        calls.free = local_release
        return 0


def exchange(int fd, bytes frame not None, int wait_ms) -> tuple:
    """Send a request and wait for its reply.

    The GIL is released once for both steps, because reacquiring it is slow while other threads are busy.

    Returns how many bytes were sent, and the reply as (code, index, term, answer). After a signal, an error, a timeout or a
    long reply, the second item is instead the bytes received so far, and the caller continues the exchange.
    """
    cdef const char* data = frame
    cdef ssize_t size = len(frame), sent, received = 0
    cdef char into[FIRST_READ_BYTES]
    cdef pollfd readable
    cdef ReplyHead head
    readable.fd = fd
    readable.events = POLLIN
    with nogil:
        sent = send(fd, data, size, MSG_DONTWAIT | MSG_NOSIGNAL)
        if sent == size and poll(&readable, 1, wait_ms) > 0:
            received = recv(fd, into, FIRST_READ_BYTES, MSG_DONTWAIT)
    if received >= <ssize_t>sizeof(ReplyHead):
        memcpy(&head, into, sizeof(ReplyHead))
        if <size_t>received == sizeof(ReplyHead) + head.size:
            return sent, (head.code, head.index, head.term, into[sizeof(ReplyHead):received])
    return max(sent, 0), into[:max(received, 0)]
