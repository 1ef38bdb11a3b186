/* The socket calls. Each simulated socket holds a real descriptor of /dev/null, which reserves its number. */

#include "network.h"

#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdarg.h>
#include <sys/eventfd.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#define LOOPBACK_NETWORK (127u << 24)

int highest_socket_fd;
static Socket *sockets[MAX_DESCRIPTORS];
static in_port_t next_ephemeral_port = 30000;

Socket *find_socket(int fd) {
    return fd >= 0 && fd < MAX_DESCRIPTORS ? sockets[fd] : NULL;
}

bool is_simulated_socket(int fd) {
    return find_socket(fd) != NULL;
}

Socket *find_listener(int node, in_port_t port) {
    for (int fd = 0; fd <= highest_socket_fd; fd++) {
        Socket *socket = sockets[fd];
        if (socket && socket->state == LISTENING && socket->node == node && socket->local_address.sin_port == port)
            return socket;
    }
    return NULL;
}

Socket *new_socket(SocketState state, int node) {
    Socket *socket = malloc(sizeof *socket);
    *socket = (Socket){
        .state = state,
        .fd = -1,
        .node = node,
        .local_address.sin_family = AF_INET,
        .last_heard_at = world.now,
        .keepalive_idle_s = 7200,
        .keepalive_interval_s = 75,
        .keepalive_count = 9,
    };
    return socket;
}

int assign_descriptor(Socket *socket, bool is_nonblocking) {
    int fd = REAL(open64)("/dev/null", O_RDWR | O_CLOEXEC);
    if (fd < 0 || fd >= MAX_DESCRIPTORS)
        give_up("too many descriptors");
    socket->fd = fd;
    socket->is_nonblocking = is_nonblocking;
    sockets[fd] = socket;
    highest_socket_fd = MAX(highest_socket_fd, fd);
    return fd;
}

static int take_error(Socket *socket) {
    int error = socket->pending_error;
    socket->pending_error = 0;
    return error;
}

/* ---- Opening */

EXPORTED int socket(int domain, int type, int protocol) {
    if (step_fails(STEP_DESCRIPTOR))
        return fail_with(EMFILE);
    if (domain == AF_UNIX)
        return REAL(socket)(domain, type, protocol);
    if (domain != AF_INET || (type & ~(SOCK_NONBLOCK | SOCK_CLOEXEC)) != SOCK_STREAM)
        return fail_with(EAFNOSUPPORT);
    return assign_descriptor(new_socket(UNCONNECTED, current_node_number()), type & SOCK_NONBLOCK);
}

EXPORTED int socketpair(UNUSED int domain, int type, UNUSED int protocol, int fds[2]) {
    if (step_fails(STEP_DESCRIPTOR))
        return fail_with(EMFILE);
    Socket *ends[2];
    for (int i = 0; i < 2; i++)
        ends[i] = new_socket(CONNECTED, current_node_number());
    for (int i = 0; i < 2; i++) {
        ends[i]->is_pair = true;
        ends[i]->peer = ends[1 - i];
        ends[i]->local_address.sin_family = AF_UNIX;
        ends[i]->remote_address.sin_family = AF_UNIX;
        fds[i] = assign_descriptor(ends[i], type & SOCK_NONBLOCK);
    }
    return 0;
}

EXPORTED int eventfd(unsigned initial_count, int flags) {
    if (step_fails(STEP_DESCRIPTOR))
        return fail_with(EMFILE);
    Socket *counter = new_socket(EVENTFD, current_node_number());
    counter->eventfd_counter = initial_count;
    return assign_descriptor(counter, flags & EFD_NONBLOCK);
}

EXPORTED int bind(int fd, __CONST_SOCKADDR_ARG address, socklen_t size) {
    Socket *socket = find_socket(fd);
    if (!socket)
        return REAL(bind)(fd, address, size);
    if (find_listener(socket->node, address.__sockaddr_in__->sin_port))
        return fail_with(EADDRINUSE);
    socket->local_address = *address.__sockaddr_in__;
    if (!socket->local_address.sin_port)
        socket->local_address.sin_port = htons(next_ephemeral_port++);
    return 0;
}

EXPORTED int listen(int fd, int backlog) {
    Socket *socket = find_socket(fd);
    if (!socket)
        return REAL(listen)(fd, backlog);
    socket->state = LISTENING;
    return 0;
}

EXPORTED int connect(int fd, __CONST_SOCKADDR_ARG address, socklen_t size) {
    Socket *socket = find_socket(fd);
    if (!socket)
        return REAL(connect)(fd, address, size);
    if (socket->state != UNCONNECTED)
        return fail_with(socket->state == CONNECTING ? EALREADY : EISCONN);
    uint32_t remote_node = ntohl(address.__sockaddr_in__->sin_addr.s_addr) - LOOPBACK_NETWORK;
    if (remote_node >= NODES)
        return fail_with(ENETUNREACH);
    socket->remote_node = remote_node;
    socket->remote_address = *address.__sockaddr_in__;
    socket->local_address.sin_port = htons(next_ephemeral_port++);
    socket->local_address.sin_addr.s_addr = htonl(LOOPBACK_NETWORK + socket->node);
    socket->state = CONNECTING;
    send_packet(socket, PACKET_SYN, NULL, 0);
    if (socket->is_nonblocking || !await_events(socket, POLLOUT, socket->send_timeout))
        return fail_with(EINPROGRESS);
    return socket->pending_error ? fail_with(take_error(socket)) : 0;
}

static int copy_address(const struct sockaddr_in *address, struct sockaddr *into, socklen_t *size) {
    if (into) {
        size_t full_size = address->sin_family == AF_UNIX ? sizeof(sa_family_t) : sizeof *address;
        *size = MIN(*size, full_size);
        memcpy(into, address, *size);
    }
    return 0;
}

EXPORTED int accept4(int fd, __SOCKADDR_ARG address, socklen_t *size, int flags) {
    Socket *listener = find_socket(fd);
    if (!listener)
        return REAL(accept4)(fd, address, size, flags);
    while (!listener->backlog) {
        if (listener->state != LISTENING)
            return fail_with(EINVAL);
        if (listener->is_nonblocking || !await_events(listener, POLLIN, 0))
            return fail_with(EAGAIN);
    }
    if (step_fails(STEP_DESCRIPTOR))
        return fail_with(EMFILE);
    Socket *accepted = listener->backlog;
    listener->backlog = accepted->next_in_backlog;
    copy_address(&accepted->remote_address, address.__sockaddr__, size);
    return assign_descriptor(accepted, flags & SOCK_NONBLOCK);
}

/* ---- Reading and writing */

/* Returns false if the call must fail with EAGAIN. */
static bool wait_until_ready(Socket *socket, short event, int flags, Nanoseconds timeout) {
    while (!(ready_events(socket) & event)) {
        if (socket->is_nonblocking || (flags & MSG_DONTWAIT) || !await_events(socket, event, timeout))
            return false;
    }
    return true;
}

static size_t take_received_data(Socket *socket, char *into, size_t size, bool is_peek) {
    bool was_sender_blocked = free_send_space(socket->peer) == 0;
    size_t copied = 0;
    while (socket->received.head && copied < size) {
        Packet *packet = socket->received.head;
        size_t length = MIN(size - copied, packet->size - packet->consumed);
        memcpy(into + copied, packet->data + packet->consumed, length);
        if (is_peek)
            return length;
        copied += length;
        packet->consumed += length;
        socket->received.bytes -= length;
        if (packet->consumed == packet->size)
            free(pop_packet(&socket->received));
    }
    if (was_sender_blocked)
        notify_watchers(socket->peer);
    return copied;
}

ssize_t read_from_socket(int fd, void *into, size_t size, int flags) {
    Socket *socket = sockets[fd];
    spend_time();
    if (socket->is_closed)
        return fail_with(EBADF);
    if (!wait_until_ready(socket, POLLIN, flags, socket->receive_timeout))
        return fail_with(EAGAIN);
    if (socket->state == EVENTFD) {
        memcpy(into, &socket->eventfd_counter, sizeof socket->eventfd_counter);
        socket->eventfd_counter = 0;
        return sizeof socket->eventfd_counter;
    }
    if (socket->received.head)
        return take_received_data(socket, into, size, flags & MSG_PEEK);
    if (socket->pending_error && !socket->has_received_fin)
        return fail_with(take_error(socket));
    return 0;
}

ssize_t write_to_socket(int fd, const void *data, size_t size, int flags) {
    Socket *socket = sockets[fd];
    spend_time();
    if (socket->is_closed)
        return fail_with(EBADF);
    if (socket->state == EVENTFD) {
        socket->eventfd_counter += *(const uint64_t *)data;
        notify_watchers(socket);
        return sizeof socket->eventfd_counter;
    }
    if (!wait_until_ready(socket, POLLOUT, flags, socket->send_timeout))
        return fail_with(EAGAIN);
    if (socket->state != CONNECTED || socket->has_sent_fin)
        return fail_with(socket->pending_error ? take_error(socket) : EPIPE);
    size = MIN(size, free_send_space(socket));
    hash_data(data, size);
    size_t packet_bytes = world.packet_bytes;
    for (size_t offset = 0; offset < size; offset += packet_bytes)
        send_packet(socket, PACKET_DATA, (const char *)data + offset, MIN(size - offset, packet_bytes));
    return size;
}

EXPORTED ssize_t recv(int fd, void *into, size_t size, int flags) {
    return is_simulated_socket(fd) ? read_from_socket(fd, into, size, flags) : REAL(recv)(fd, into, size, flags);
}

EXPORTED ssize_t send(int fd, const void *data, size_t size, int flags) {
    return is_simulated_socket(fd) ? write_to_socket(fd, data, size, flags) : REAL(send)(fd, data, size, flags);
}

/* Sends only the first buffer that is not empty, which callers must treat like any short write. */
EXPORTED ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
    if (!is_simulated_socket(fd))
        return REAL(sendmsg)(fd, message, flags);
    if (message->msg_controllen)
        give_up("passing descriptors is not simulated");
    for (size_t i = 0; i < message->msg_iovlen; i++) {
        const struct iovec *buffer = &message->msg_iov[i];
        if (buffer->iov_len)
            return write_to_socket(fd, buffer->iov_base, buffer->iov_len, flags);
    }
    return 0;
}

/* ---- Addresses and options */

EXPORTED int getsockname(int fd, __SOCKADDR_ARG address, socklen_t *size) {
    Socket *socket = find_socket(fd);
    if (!socket)
        return REAL(getsockname)(fd, address, size);
    return copy_address(&socket->local_address, address.__sockaddr__, size);
}

EXPORTED int getpeername(int fd, __SOCKADDR_ARG address, socklen_t *size) {
    Socket *socket = find_socket(fd);
    if (!socket)
        return REAL(getpeername)(fd, address, size);
    if (socket->state != CONNECTED)
        return fail_with(ENOTCONN);
    return copy_address(&socket->remote_address, address.__sockaddr__, size);
}

EXPORTED int getsockopt(int fd, int level, int name, void *value, socklen_t *size) {
    Socket *socket = find_socket(fd);
    if (!socket)
        return REAL(getsockopt)(fd, level, name, value, size);
    memset(value, 0, *size);
    if (level == SOL_SOCKET && name == SO_ERROR)
        *(int *)value = take_error(socket);
    if (level == SOL_SOCKET && name == SO_TYPE)
        *(int *)value = SOCK_STREAM;
    return 0;
}

static Nanoseconds from_timeval(const struct timeval *duration) {
    return duration->tv_sec * SECOND + duration->tv_usec * MICROSECOND;
}

/* Options that are not listed here have no effect. */
EXPORTED int setsockopt(int fd, int level, int name, const void *value, socklen_t size) {
    Socket *socket = find_socket(fd);
    if (!socket)
        return REAL(setsockopt)(fd, level, name, value, size);
    const int *number = value;
    if (level == SOL_SOCKET && name == SO_RCVTIMEO)
        socket->receive_timeout = from_timeval(value);
    else if (level == SOL_SOCKET && name == SO_SNDTIMEO)
        socket->send_timeout = from_timeval(value);
    else if (level == SOL_SOCKET && name == SO_KEEPALIVE)
        socket->has_keepalive = *number;
    else if (level == IPPROTO_TCP && name == TCP_USER_TIMEOUT)
        socket->user_timeout = *number * MILLISECOND;
    else if (level == IPPROTO_TCP && name == TCP_KEEPIDLE)
        socket->keepalive_idle_s = *number;
    else if (level == IPPROTO_TCP && name == TCP_KEEPINTVL)
        socket->keepalive_interval_s = *number;
    else if (level == IPPROTO_TCP && name == TCP_KEEPCNT)
        socket->keepalive_count = *number;
    return 0;
}

EXPORTED int ioctl(int fd, unsigned long request, ...) {
    va_list list;
    va_start(list, request);
    int *argument = va_arg(list, int *);
    va_end(list);
    Socket *socket = find_socket(fd);
    if (socket && request == FIONBIO)
        socket->is_nonblocking = *argument;
    else if (socket && request == FIONREAD)
        *argument = socket->received.bytes;
    else
        return REAL(ioctl)(fd, request, argument);
    return 0;
}

/* ---- Closing */

static bool is_eventfd_or_epoll(const Socket *socket) {
    return socket->state == EVENTFD || socket->state == EPOLL;
}

static void reset_connection(Socket *socket) {
    bool was_connected = socket->state == CONNECTED;
    for (Socket *waiting = socket->backlog; waiting; waiting = waiting->next_in_backlog)
        reset_connection(waiting);
    socket->backlog = NULL;
    break_connection(socket, 0);
    if (was_connected)
        send_packet(socket, PACKET_RST, NULL, 0);
}

EXPORTED int shutdown(int fd, int how) {
    Socket *socket = find_socket(fd);
    if (!socket)
        return REAL(shutdown)(fd, how);
    if (socket->state == LISTENING || socket->state == CONNECTING) {
        reset_connection(socket);
        return 0;
    }
    if (socket->state != CONNECTED)
        return fail_with(ENOTCONN);
    if (how != SHUT_RD && !socket->has_sent_fin) {
        socket->has_sent_fin = true;
        send_packet(socket, PACKET_FIN, NULL, 0);
    }
    if (how != SHUT_WR)
        socket->has_received_fin = true;
    notify_watchers(socket);
    return 0;
}

/* As on Linux, closing a connection with unread data resets it. */
void close_socket(int fd) {
    Socket *socket = sockets[fd];
    if (socket->watcher)
        stop_watching(socket);
    while (socket->first_watched)
        stop_watching(socket->first_watched);
    if (socket->state == CONNECTED && !socket->received.head)
        shutdown(fd, SHUT_WR);
    else if (!is_eventfd_or_epoll(socket))
        reset_connection(socket);
    socket->is_closed = true;
    socket->fd = -1;
    sockets[fd] = NULL;
}

/* The descriptors' numbers stay reserved, because the garbage collector may still close a dead process's sockets. */
void kill_sockets(int node, bool is_power_cut) {
    if (is_power_cut)
        drop_packets_from(node);
    for (int fd = 0; fd <= highest_socket_fd; fd++) {
        Socket *socket = sockets[fd];
        if (!socket || socket->node != node)
            continue;
        if (is_power_cut && !is_eventfd_or_epoll(socket)) { /* so that closing sends nothing */
            break_connection(socket, 0);
            for (Socket *waiting = socket->backlog; waiting; waiting = waiting->next_in_backlog)
                break_connection(waiting, 0);
        }
        close_socket(fd);
    }
}

static int count_descriptors(int node, bool of_eventfds_and_epolls) {
    int count = 0;
    for (int fd = 0; fd <= highest_socket_fd; fd++) {
        Socket *socket = sockets[fd];
        if (socket && socket->node == node && is_eventfd_or_epoll(socket) == of_eventfds_and_epolls)
            count++;
    }
    return count;
}

EXPORTED int sim_count_sockets(int node) {
    return count_descriptors(node, false);
}

EXPORTED int sim_count_eventfds_and_epolls(int node) {
    return count_descriptors(node, true);
}
