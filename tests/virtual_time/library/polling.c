/* Waits for simulated sockets, with poll and epoll. The two interfaces use the same values for their event flags. */

#include "network.h"

#include <poll.h>
#include <signal.h>

#define PAIR_BUFFER_BYTES (1 << 16)
#define ALWAYS_REPORTED (EPOLLERR | EPOLLHUP)
#define MAX_TIMEOUT_S 2000000 /* keeps milliseconds within an int */

/* A thread that waits in `poll`. */
typedef struct Poller {
    struct pollfd *fds;
    nfds_t count;
    struct Poller *next;
} Poller;

static Poller *pollers;

size_t free_send_space(const Socket *socket) {
    size_t capacity = socket->is_pair ? PAIR_BUFFER_BYTES : world.socket_buffer_bytes;
    size_t used = socket->in_flight.bytes;
    if (socket->peer && !socket->peer->is_closed)
        used += socket->peer->received.bytes;
    return used < capacity ? capacity - used : 0;
}

static uint32_t connection_events(const Socket *socket) {
    uint32_t events = 0;
    if (socket->received.head)
        events |= EPOLLIN;
    if (socket->has_received_fin)
        events |= EPOLLIN | EPOLLRDHUP;
    if (free_send_space(socket) || socket->has_sent_fin)
        events |= EPOLLOUT;
    if (socket->has_received_fin && socket->has_sent_fin)
        events |= EPOLLHUP;
    return events;
}

uint32_t ready_events(const Socket *socket) {
    switch (socket->state) {
    case UNCONNECTED:
        return EPOLLOUT | EPOLLHUP;
    case LISTENING:
        return socket->backlog ? EPOLLIN : 0;
    case CONNECTING:
        return 0;
    case CONNECTED:
        return connection_events(socket);
    case BROKEN:
        return EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLHUP | (socket->pending_error ? EPOLLERR : 0);
    case EVENTFD:
        return EPOLLOUT | (socket->eventfd_counter ? EPOLLIN : 0);
    default:
        give_up("waiting for an epoll descriptor is not simulated");
    }
}

/* Must be called whenever a socket may have become ready. */
void notify_watchers(Socket *socket) {
    if (socket->fd < 0)
        return;
    uint32_t events = ready_events(socket);
    socket->has_new_events = true;
    if (socket->watcher && (events & (socket->interest.events | ALWAYS_REPORTED)))
        wake_all(socket->watcher);
    for (Poller *poller = pollers; poller; poller = poller->next) {
        for (nfds_t i = 0; i < poller->count; i++) {
            if (poller->fds[i].fd == socket->fd && (events & (poller->fds[i].events | ALWAYS_REPORTED)))
                wake(poller, 1);
        }
    }
}

static Nanoseconds deadline_of(int timeout_ms) {
    return timeout_ms < 0 ? NEVER : deadline_after(timeout_ms * MILLISECOND);
}

/* ---- poll */

/* A real descriptor is checked, but wakes nobody. Signals must wait, because even a poll that does not wait fails with EINTR if
   one arrives, and the watchdog would take it for a blocking call. */
static void check_real_descriptor(struct pollfd *request) {
    sigset_t all_signals;
    sigfillset(&all_signals);
    REAL(ppoll)(request, 1, &(struct timespec){0}, &all_signals);
}

static int count_ready(struct pollfd *fds, nfds_t count) {
    int ready = 0;
    for (nfds_t i = 0; i < count; i++) {
        Socket *socket = find_socket(fds[i].fd);
        if (socket)
            fds[i].revents = ready_events(socket) & (fds[i].events | ALWAYS_REPORTED);
        else
            check_real_descriptor(&fds[i]);
        if (fds[i].revents)
            ready++;
    }
    return ready;
}

static void wait_as_poller(struct pollfd *fds, nfds_t count, Nanoseconds deadline) {
    Poller *poller = malloc(sizeof *poller);
    *poller = (Poller){fds, count, pollers};
    pollers = poller;
    block(poller, deadline);
    Poller **link = &pollers;
    while (*link != poller)
        link = &(*link)->next;
    *link = poller->next;
    free(poller);
}

static int poll_sockets(struct pollfd *fds, nfds_t count, int timeout_ms) {
    spend_time();
    Nanoseconds deadline = deadline_of(timeout_ms);
    for (;;) {
        int ready = count_ready(fds, count);
        if (ready || timeout_ms == 0 || world.now >= deadline)
            return ready;
        wait_as_poller(fds, count, deadline);
    }
}

static int to_milliseconds(Nanoseconds duration) {
    return (duration + MILLISECOND - 1) / MILLISECOND;
}

/* Waits for a blocking socket, and returns false after the timeout. A timeout of 0 is none. */
bool await_events(Socket *socket, short events, Nanoseconds timeout) {
    struct pollfd request = {.fd = socket->fd, .events = events};
    return poll_sockets(&request, 1, timeout ? to_milliseconds(timeout) : -1) > 0;
}

/* glibc declares the array as write-only, so GCC takes its contents for uninitialized. */
#ifndef __clang__
#pragma GCC diagnostic ignored "-Wmaybe-uninitialized"
#endif

EXPORTED int poll(struct pollfd *fds, nfds_t count, int timeout_ms) {
    return poll_sockets(fds, count, timeout_ms);
}

EXPORTED int ppoll(struct pollfd *fds, nfds_t count, const struct timespec *timeout, UNUSED const sigset_t *signals) {
    if (!timeout)
        return poll_sockets(fds, count, -1);
    return poll_sockets(fds, count, MIN(timeout->tv_sec, MAX_TIMEOUT_S) * 1000 + to_milliseconds(timeout->tv_nsec));
}

/* Programs that were built with _FORTIFY_SOURCE call these two. */
EXPORTED int __poll_chk(struct pollfd *fds, nfds_t count, int timeout_ms, UNUSED size_t array_bytes) {
    return poll(fds, count, timeout_ms);
}

EXPORTED int __ppoll_chk(struct pollfd *fds, nfds_t count, const struct timespec *timeout, const sigset_t *signals,
                         UNUSED size_t array_bytes) {
    return ppoll(fds, count, timeout, signals);
}

/* ---- epoll */

EXPORTED int epoll_create1(UNUSED int flags) {
    if (step_fails(STEP_DESCRIPTOR))
        return fail_with(EMFILE);
    return assign_descriptor(new_socket(EPOLL, current_node_number()), false);
}

static void start_watching(Socket *epoll, Socket *socket) {
    if (socket->watcher)
        give_up("a descriptor in two epoll instances is not simulated");
    socket->watcher = epoll;
    socket->next_watched = epoll->first_watched;
    epoll->first_watched = socket;
}

void stop_watching(Socket *socket) {
    Socket **link = &socket->watcher->first_watched;
    while (*link != socket)
        link = &(*link)->next_watched;
    *link = socket->next_watched;
    socket->watcher = NULL;
}

EXPORTED int epoll_ctl(int epoll_fd, int operation, int fd, struct epoll_event *event) {
    Socket *epoll = find_socket(epoll_fd);
    Socket *socket = find_socket(fd);
    if (epoll && !socket && operation == EPOLL_CTL_ADD)
        give_up("epoll for a real descriptor is not simulated");
    if (!epoll || !socket)
        return fail_with(EBADF);
    if (operation == EPOLL_CTL_ADD) {
        if (socket->watcher == epoll)
            return fail_with(EEXIST);
        start_watching(epoll, socket);
    }
    if (socket->watcher != epoll)
        return fail_with(ENOENT);
    if (operation == EPOLL_CTL_DEL) {
        stop_watching(socket);
    } else {
        socket->interest = *event;
        notify_watchers(socket);
    }
    return 0;
}

/* Reports the events in random order. */
static int collect_events(Socket *epoll, struct epoll_event *into, int capacity) {
    int count = 0;
    for (Socket *socket = epoll->first_watched; socket && count < capacity; socket = socket->next_watched) {
        uint32_t events = ready_events(socket) & (socket->interest.events | ALWAYS_REPORTED);
        bool is_edge_triggered = socket->interest.events & EPOLLET;
        if (!events || (is_edge_triggered && !socket->has_new_events))
            continue;
        int position = random_below(count + 1);
        into[count] = into[position];
        into[position] = (struct epoll_event){.events = events, .data = socket->interest.data};
        socket->has_new_events = false;
        count++;
    }
    return count;
}

EXPORTED int epoll_wait(int epoll_fd, struct epoll_event *into, int capacity, int timeout_ms) {
    spend_time();
    Socket *epoll = find_socket(epoll_fd);
    if (!epoll)
        return fail_with(EBADF);
    Nanoseconds deadline = deadline_of(timeout_ms);
    for (;;) {
        int count = collect_events(epoll, into, capacity);
        if (count || timeout_ms == 0 || world.now >= deadline)
            return count;
        block(epoll, deadline);
    }
}
