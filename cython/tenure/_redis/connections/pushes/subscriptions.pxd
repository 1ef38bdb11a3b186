# Publish and subscribe: the subscriptions on this member and the others, and the delivery of messages.
#
#     a logged message -> applied by every member -> `messages` of that pass -> each thread's listeners -> their clients' output
#
# Each member reports its subscriber counts to the others, so that PUBLISH and PUBSUB count all subscribers. An unreachable
# member keeps its last reported counts. The only Sentinel event here, `+switch-master`, does not go through the log: each
# member sends it to its own clients.

from libc.stdint cimport uint32_t, uint64_t

from tenure._redis.connections.state.compiled cimport Client, ClientSide, Front, MemberAddress
from tenure._store.tree.compiled cimport Key

# ---- called on the client's thread. These return False if out of memory.

# SUBSCRIBE and related commands. `arguments` begin with the command, and `kind` is one of `MessageTarget`.
cdef bint subscribe(ClientSide* s, Client* c, const Key* arguments, uint32_t count, uint32_t kind) noexcept nogil
cdef bint unsubscribe(ClientSide* s, Client* c, const Key* arguments, uint32_t count, uint32_t kind) noexcept nogil
cdef bint pubsub(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil
cdef void unsubscribe_all(ClientSide* s, Client* c) noexcept nogil
# The client's number of subscriptions. In RESP2, a subscribed client may send no other commands.
cdef uint32_t count_subscriptions(const Client* c, bint shards) noexcept nogil
# Delivers messages in the format of `Front.messages`.
cdef void deliver_to_subscribers(ClientSide* s, const char* messages, size_t size) noexcept nogil
# A transaction subscribes only when its reply is back. The first call records the messages that are published meanwhile, and
# the second one sends them to the new subscriptions.
cdef bint record_missed_messages(ClientSide* s, Client* c) noexcept nogil
cdef void replay_missed_messages(ClientSide* s, Client* c) noexcept nogil
# Announces that the leader's Redis address is now `new`.
cdef void publish_switch_master(ClientSide* s, const MemberAddress* old, const MemberAddress* new) noexcept nogil

# ---- called on the loop thread

cdef bint front_listen_to_store(Front* f) noexcept nogil           # registers with the store; False if out of memory
# With `peer` 0, sends the changed counts to all peers. Otherwise sends all counts to that peer.
cdef void report_subscribers(Front* f, uint64_t peer) noexcept nogil
cdef void receive_subscriber_counts(Front* f, uint64_t peer, const char* bytes, uint32_t size) noexcept nogil
