/* TCP over IPv4, socket pairs, eventfd and epoll, all in memory. Node N has the address 127.0.0.N. */

#pragma once
#include "simulation.h"

#include <netinet/in.h>
#include <sys/epoll.h>

typedef enum { PACKET_SYN, PACKET_SYN_ACK, PACKET_DATA, PACKET_KEEPALIVE, PACKET_FIN, PACKET_RST } PacketKind;

typedef struct Packet {
    struct Packet *next;
    PacketKind kind;
    Nanoseconds sent_at;
    Nanoseconds due;
    size_t size;
    size_t consumed; /* how much of the data the receiver has read */
    char data[];
} Packet;

typedef struct {
    Packet *head;
    Packet *tail;
    size_t bytes;
} PacketQueue;

typedef enum { UNCONNECTED, LISTENING, CONNECTING, CONNECTED, BROKEN, EVENTFD, EPOLL } SocketState;

/* A socket, an eventfd or an epoll instance. None is ever freed, so pointers to them stay valid. */
typedef struct Socket {
    SocketState state;
    int fd; /* -1 before `accept` and after `close` */
    int node;
    bool is_nonblocking;
    bool is_closed;

    /* A connection */
    struct Socket *peer;
    int remote_node;
    struct sockaddr_in local_address;
    struct sockaddr_in remote_address;
    bool is_pair;
    bool has_received_fin;
    bool has_sent_fin;
    int pending_error;
    PacketQueue in_flight;
    PacketQueue received;
    bool is_listed_as_sender;
    Nanoseconds retransmission_delay;
    Nanoseconds stalled_until;
    Nanoseconds last_heard_at;

    /* Its options; a timeout of 0 is none */
    Nanoseconds user_timeout;
    Nanoseconds receive_timeout;
    Nanoseconds send_timeout;
    bool has_keepalive;
    int keepalive_idle_s;
    int keepalive_interval_s;
    int keepalive_count;

    /* A listener's connections that wait for `accept` */
    struct Socket *backlog;
    struct Socket *next_in_backlog;

    uint64_t eventfd_counter;

    /* At most one epoll instance watches a socket. */
    struct Socket *watcher;
    struct epoll_event interest;
    bool has_new_events;           /* for edge-triggered watches */
    struct Socket *first_watched;  /* of an epoll instance */
    struct Socket *next_watched;
} Socket;

/* sockets.c */
extern int highest_socket_fd;
Socket *find_socket(int fd);
Socket *find_listener(int node, in_port_t port);
Socket *new_socket(SocketState state, int node);
int assign_descriptor(Socket *socket, bool is_nonblocking);

/* packets.c */
void send_packet(Socket *sender, PacketKind kind, const void *data, size_t size);
Packet *pop_packet(PacketQueue *queue);
void break_connection(Socket *socket, int error);
void drop_packets_from(int node);

/* polling.c */
size_t free_send_space(const Socket *socket);
uint32_t ready_events(const Socket *socket);
void notify_watchers(Socket *socket);
bool await_events(Socket *socket, short events, Nanoseconds timeout);
void stop_watching(Socket *socket);
