/* Carries packets over the links, with delays, retransmissions, timeouts and keepalive probes.

   Acknowledgements are not modelled. A packet stays in its sender's queue until the link lets it through, in order. */

#include "network.h"

#define MIN_LATENCY (10 * MICROSECOND)
/* Linux's defaults */
#define FIRST_RETRANSMISSION_DELAY (200 * MILLISECOND)
#define FIRST_SYN_RETRANSMISSION_DELAY SECOND
#define SYN_TIMEOUT (127 * SECOND)
#define DATA_TIMEOUT (900 * SECOND)

static Socket *senders[MAX_DESCRIPTORS]; /* the sockets that may have packets in flight */
static int sender_count;
static Nanoseconds next_keepalive_check;

static void push_packet(PacketQueue *queue, Packet *packet) {
    packet->next = NULL;
    if (queue->head)
        queue->tail->next = packet;
    else
        queue->head = packet;
    queue->tail = packet;
    queue->bytes += packet->size;
}

Packet *pop_packet(PacketQueue *queue) {
    Packet *packet = queue->head;
    queue->head = packet->next;
    queue->bytes -= packet->size - packet->consumed;
    return packet;
}

void break_connection(Socket *socket, int error) {
    if (socket->state == BROKEN)
        return;
    while (socket->in_flight.head)
        free(pop_packet(&socket->in_flight));
    socket->state = BROKEN;
    socket->pending_error = error;
    notify_watchers(socket);
}

void drop_packets_from(int node) {
    for (int i = 0; i < sender_count; i++) {
        if (senders[i]->node == node)
            break_connection(senders[i], 0);
    }
}

static void answer_syn(Socket *client) {
    Socket *listener = find_listener(client->remote_node, client->remote_address.sin_port);
    Socket *server = new_socket(listener ? CONNECTED : BROKEN, client->remote_node);
    server->remote_node = client->node;
    server->local_address = client->remote_address;
    server->remote_address = client->local_address;
    server->peer = client;
    client->peer = server;
    if (!listener) {
        send_packet(server, PACKET_RST, NULL, 0);
        return;
    }
    Socket **end = &listener->backlog;
    while (*end)
        end = &(*end)->next_in_backlog;
    *end = server;
    send_packet(server, PACKET_SYN_ACK, NULL, 0);
    notify_watchers(listener);
}

static int error_after_reset(const Socket *socket) {
    if (socket->state == CONNECTING)
        return ECONNREFUSED;
    return socket->has_received_fin ? EPIPE : ECONNRESET;
}

/* Takes ownership of the packet. */
static void deliver(Socket *sender, Packet *packet) {
    Socket *receiver = sender->peer;
    PacketKind kind = packet->kind;
    if (kind == PACKET_SYN) {
        answer_syn(sender);
    } else if (kind == PACKET_RST) {
        break_connection(receiver, error_after_reset(receiver));
    } else if (receiver->state == BROKEN || (receiver->is_closed && kind == PACKET_DATA)) {
        break_connection(receiver, 0);
        send_packet(receiver, PACKET_RST, NULL, 0);
    } else {
        receiver->last_heard_at = world.now;
        if (kind == PACKET_KEEPALIVE)
            sender->last_heard_at = world.now;
        if (kind == PACKET_SYN_ACK)
            receiver->state = CONNECTED;
        if (kind == PACKET_FIN)
            receiver->has_received_fin = true;
        if (kind == PACKET_DATA) {
            push_packet(&receiver->received, packet);
            packet = NULL;
        }
        notify_watchers(receiver);
    }
    free(packet);
}

static Nanoseconds arrival_time(const Socket *sender, size_t size) {
    const Link *link = &world.links[sender->node][sender->remote_node];
    Nanoseconds due = world.now + MIN_LATENCY + link->delay_ns + random_below(link->jitter_ns + 1);
    if (sender->in_flight.head)
        due = MAX(due, sender->in_flight.tail->due);
    if (link->bytes_per_s)
        due += size * SECOND / link->bytes_per_s;
    return due;
}

void send_packet(Socket *sender, PacketKind kind, const void *data, size_t size) {
    Packet *packet = malloc(sizeof *packet + size);
    *packet = (Packet){.kind = kind, .sent_at = world.now, .size = size};
    if (size)
        memcpy(packet->data, data, size);
    if (sender->is_pair) {
        deliver(sender, packet);
        return;
    }
    packet->due = arrival_time(sender, size);
    push_packet(&sender->in_flight, packet);
    if (!sender->is_listed_as_sender) {
        if (sender_count == MAX_DESCRIPTORS)
            give_up("too many sockets have packets in flight");
        sender->is_listed_as_sender = true;
        senders[sender_count++] = sender;
    }
    expect_network_event(packet->due);
}

/* Returns for how long a sender keeps trying to get a packet through. */
static Nanoseconds delivery_timeout(const Socket *sender, PacketKind kind) {
    if (kind == PACKET_RST)
        return 0;
    if (sender->user_timeout)
        return sender->user_timeout;
    if (kind == PACKET_KEEPALIVE)
        return sender->keepalive_interval_s * sender->keepalive_count * SECOND;
    return kind == PACKET_SYN ? SYN_TIMEOUT : DATA_TIMEOUT;
}

/* Schedules the oldest packet again with exponential backoff, or gives it up. */
static void retransmit(Socket *sender) {
    Packet *packet = sender->in_flight.head;
    Nanoseconds deadline = packet->sent_at + delivery_timeout(sender, packet->kind);
    if (world.now >= deadline) {
        if (sender->state == BROKEN)
            free(pop_packet(&sender->in_flight));
        else
            break_connection(sender, ETIMEDOUT);
        return;
    }
    if (sender->retransmission_delay)
        sender->retransmission_delay *= 2;
    else
        sender->retransmission_delay = packet->kind == PACKET_SYN ? FIRST_SYN_RETRANSMISSION_DELAY : FIRST_RETRANSMISSION_DELAY;
    packet->due = MIN(world.now + sender->retransmission_delay, deadline);
}

static bool can_reach_peer(const Socket *sender) {
    bool is_cut = world.links[sender->node][sender->remote_node].cuts > 0;
    return !is_cut && !world.nodes[sender->remote_node].is_off && sender->stalled_until <= world.now;
}

static void deliver_due_packets(Socket *sender) {
    while (sender->in_flight.head && sender->in_flight.head->due <= world.now) {
        if (can_reach_peer(sender)) {
            sender->retransmission_delay = 0;
            deliver(sender, pop_packet(&sender->in_flight));
        } else {
            retransmit(sender);
        }
    }
}

static void send_keepalive_probes(void) {
    for (int fd = 0; fd <= highest_socket_fd; fd++) {
        Socket *socket = find_socket(fd);
        if (!socket || socket->state != CONNECTED || !socket->has_keepalive || socket->in_flight.head)
            continue;
        if (world.now - socket->last_heard_at >= socket->keepalive_idle_s * SECOND)
            send_packet(socket, PACKET_KEEPALIVE, NULL, 0);
    }
}

/* Delivers the packets that are due, and returns when it must be called again. */
Nanoseconds run_network(void) {
    if (world.now >= next_keepalive_check) {
        next_keepalive_check = world.now + SECOND;
        send_keepalive_probes();
    }
    Nanoseconds next_due = next_keepalive_check;
    int index = 0;
    while (index < sender_count) {
        Socket *sender = senders[index];
        deliver_due_packets(sender);
        if (sender->in_flight.head) {
            next_due = MIN(next_due, sender->in_flight.head->due);
            index++;
        } else {
            sender->is_listed_as_sender = false;
            sender_count--;
            senders[index] = senders[sender_count];
        }
    }
    return next_due;
}

static void disturb_end(Socket *end, Nanoseconds stall_ns) {
    if (stall_ns)
        end->stalled_until = world.now + stall_ns;
    else
        break_connection(end, ECONNRESET);
}

/* Picks each connection of a node with a chance of `percent`, and stalls one or both of its ends. Resets them instead if
   `stall_ns` is 0. */
EXPORTED void sim_disturb_connections(int node, unsigned percent, Nanoseconds stall_ns) {
    enum { NEAR_END, FAR_END, BOTH_ENDS, CHOICES };
    for (int fd = 0; fd <= highest_socket_fd; fd++) {
        Socket *socket = find_socket(fd);
        if (!socket || socket->node != node || socket->state != CONNECTED || socket->is_pair || random_below(100) >= percent)
            continue;
        int choice = random_below(CHOICES);
        if (choice != FAR_END)
            disturb_end(socket, stall_ns);
        if (choice != NEAR_END)
            disturb_end(socket->peer, stall_ns);
    }
}
