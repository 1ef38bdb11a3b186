"""PING, HELLO, AUTH, CLIENT, CONFIG, COMMAND, INFO and their like: what a connection or a member says of itself.

Nothing here touches the store's keys or the log; of the member, what it publishes for any thread. The texts and shapes
are those that Redis's own clients expect.
"""

from libc.stdint cimport INT64_MAX, int32_t, int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset, strlen
from libcpp.atomic cimport memory_order_relaxed

from tenure._core.clock cimport clock_monotonic_ns, clock_now_ns
from tenure._core.lease cimport lease_expiry_ns
from tenure._core.posix cimport getpid
from tenure._core.vec cimport Vec
from tenure._host.gauges cimport gauge_get
from tenure._host.member cimport MemberGauges
from tenure._net.resp cimport (
    reply_array, reply_bulk, reply_error, reply_integer, reply_map, reply_raw, reply_simple,
    reply_text, resp_format, resp_integer,
)
from tenure._raft.types cimport LEADER
from tenure._redis.call cimport (
    FLAG_ADMIN, FLAG_DANGEROUS, FLAG_FAST, FLAG_NO_SCRIPT, FLAG_PUBSUB, GROUP_CONNECTION, GROUP_PUBSUB, GROUP_SERVER,
    GROUP_TRANSACTIONS,
)
from tenure._redis.commands.pubsub cimport TO_CHANNEL, TO_PATTERN, TO_SHARD
from tenure._redis.connections.addresses cimport Place, Places, places_in, places_leader, places_of
from tenure._redis.connections.authentication cimport default_needs_password, greet, recognise
from tenure._redis.connections.client_commands cimport client, set_name
from tenure._redis.connections.command_docs cimport command_about_commands
from tenure._redis.connections.monitors cimport stop_monitoring
from tenure._redis.connections.operator_commands cimport operate, resident_bytes
from tenure._redis.connections.replies cimport begin_atomic_write
from tenure._redis.connections.say cimport (
    bulk_text, error, is_word, put_field, put_number, put_text, unknown_subcommand, wrong_arity,
)
from tenure._redis.connections.sentinel cimport role, role_of, sentinel
from tenure._redis.connections.subscriptions cimport pubsub, subscribe, unsubscribe, unsubscribe_all
from tenure._redis.connections.tracking cimport stop_tracking
from tenure._redis.connections.types cimport (
    HEARS_ALL, SESSION_AUTH, SESSION_CLIENT, SESSION_COMMAND, SESSION_CONFIG, SESSION_DISCARD, SESSION_ECHO, SESSION_EXEC,
    SESSION_HELLO, SESSION_INFO, SESSION_MULTI, SESSION_OPERATION, SESSION_PING, SESSION_PSUBSCRIBE, SESSION_PUBSUB,
    SESSION_PUNSUBSCRIBE, SESSION_QUIT, SESSION_RESET, SESSION_ROLE, SESSION_SELECT, SESSION_SENTINEL, SESSION_SSUBSCRIBE,
    SESSION_SUBSCRIBE, SESSION_SUNSUBSCRIBE, SESSION_UNSUBSCRIBE, SESSION_UNWATCH, SESSION_WATCH, Front, FrontCounts,
    forget_parts, forget_watched, front_counts_add, front_counts_note, front_counts_since,
)
from tenure._redis.patterns cimport pattern_fits
from tenure._redis.scripting.script_runs cimport busy_after_ms
from tenure._redis.table cimport declare_session
from tenure._store.keyspace_events cimport event_flags_letters
from tenure._store.node cimport OWN_DATABASE, Root
from tenure._store.tree cimport tree_count
from tenure._store.versions cimport versions_pin, versions_unpin

cdef const char* SERVER_VERSION = b"7.0.15"             # of the Redis whose commands these are


# ---------------------------------------------------------------------------------------------- who is on the other side

cdef bint auth(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    if count > 3:
        return error(&c.output, b"ERR syntax error")
    if count == 2 and not default_needs_password(s):
        return error(
            &c.output, b"ERR AUTH <password> called without any password configured for the default user. "
            b"Are you sure your configuration is correct?")
    if not recognise(s, c, key_of(b"default") if count == 2 else arguments[1], arguments[count - 1]):
        return error(&c.output, b"WRONGPASS invalid username-password pair or user is disabled.")
    return reply_simple(&c.output, b"OK")


cdef bint hello(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Vec[char]* out = &c.output
    cdef int64_t version = c.protocol
    cdef const Key* user = NULL
    cdef const Key* name = NULL
    cdef uint32_t i = 2
    if count >= 2:
        if not resp_integer(arguments[1].bytes, arguments[1].size, &version):
            return error(out, b"ERR Protocol version is not an integer or out of range")
        if version < 2 or version > 3:
            return error(out, b"NOPROTO unsupported protocol version")
    while i < count:
        if is_word(&arguments[i], b"auth") and i + 2 < count:
            user = &arguments[i + 1]
            i += 3
        elif is_word(&arguments[i], b"setname") and i + 1 < count:
            name = &arguments[i + 1]
            i += 2
        else:
            return syntax_in_hello(out, &arguments[i])
    if user != NULL and not recognise(s, c, user[0], user[1]):
        return error(out, b"WRONGPASS invalid username-password pair or user is disabled.")
    if not c.authenticated:
        return error(
            out, b"NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH "
            b"<user> <pass> option can be used to authenticate the client and select the RESP protocol version at the "
            b"same time")
    if name != NULL and not set_name(c, name):
        return True
    c.protocol = <int32_t>version
    return (
        reply_map(out, 7, c.protocol)
        and bulk_text(out, b"server") and bulk_text(out, b"redis")
        and bulk_text(out, b"version") and bulk_text(out, SERVER_VERSION)
        and bulk_text(out, b"proto") and reply_integer(out, c.protocol)
        and bulk_text(out, b"id") and reply_integer(out, <int64_t>c.id)
        and bulk_text(out, b"mode") and bulk_text(out, b"standalone")
        and bulk_text(out, b"role") and bulk_text(out, role_of(s.front))
        and bulk_text(out, b"modules") and reply_array(out, 0)
    )


cdef bint syntax_in_hello(Vec[char]* out, const Key* option) noexcept nogil:
    cdef char text[256]
    cdef const char* opening = b"ERR Syntax error in HELLO option '"
    cdef size_t size = strlen(opening), shown = min(<size_t>option.size, <size_t>128)
    memcpy(text, opening, size)
    memcpy(text + size, option.bytes, shown)
    text[size + shown] = c"'"
    return reply_error(out, text, size + shown + 1)


# ------------------------------------------------------------------------------------------------------------ CONFIG

cdef enum:
    SETTINGS = 14


cdef int64_t max_memory(const Front* f) noexcept nogil:
    """What the items of the store may take; 0: there is no limit."""
    return 0 if f.store.max_bytes > <uint64_t>INT64_MAX else <int64_t>f.store.max_bytes


cdef void settings(const Front* f, const char** names, const char** texts, int64_t* numbers) noexcept nogil:
    """A null text means the number."""
    cdef int i
    names[0] = b"save"
    texts[0] = b""
    names[1] = b"appendonly"
    texts[1] = b"yes"                                     # what was acknowledged is in the log
    names[2] = b"appendfsync"
    texts[2] = b"always"
    names[3] = b"maxmemory"
    texts[3] = NULL
    numbers[3] = max_memory(f)
    names[4] = b"maxmemory-policy"
    texts[4] = b"noeviction"
    names[5] = b"databases"
    texts[5] = b"16"
    names[6] = b"timeout"
    texts[6] = b"0"
    names[7] = b"bind"
    texts[7] = f.config.address
    for i in range(8, SETTINGS):
        texts[i] = NULL
    names[8] = b"port"
    numbers[8] = f.port
    names[9] = b"maxclients"
    numbers[9] = f.config.max_clients
    names[10] = b"proto-max-bulk-len"
    numbers[10] = f.config.limits.argument_bytes
    names[11] = b"busy-reply-threshold"
    names[12] = b"lua-time-limit"                         # its old name
    numbers[11] = numbers[12] = busy_after_ms()


cdef bint asks_for(Key pattern, const char* name) noexcept nogil:
    """In any case of letters."""
    cdef char lower[64]
    cdef uint32_t i
    if pattern.size > sizeof(lower):
        return False
    for i in range(pattern.size):
        lower[i] = pattern.bytes[i] + 32 if c"A" <= pattern.bytes[i] <= c"Z" else pattern.bytes[i]
    pattern.bytes = lower
    return pattern_fits(pattern, key_of(name))


cdef bint stands_so(const Front* f, const Key* name, Key value) noexcept nogil:
    """Whether a setting has this value already, as programs like to make sure."""
    cdef const char* names[SETTINGS]
    cdef const char* texts[SETTINGS]
    cdef int64_t numbers[SETTINGS]
    cdef int64_t number
    cdef int32_t i
    settings(f, names, texts, numbers)
    for i in range(SETTINGS - 1):
        if is_word(name, names[i]):
            if texts[i] != NULL:
                return is_word(&value, texts[i])
            return resp_integer(value.bytes, value.size, &number) and number == numbers[i]
    return False


cdef bint set_config(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    """The one setting that is the group's; everything else is a member's, from its start."""
    cdef const Key* letters = NULL
    cdef Key words[2]
    cdef uint32_t i
    for i in range(2, count, 2):
        if is_word(&arguments[i], b"notify-keyspace-events"):
            letters = &arguments[i + 1]
        elif not stands_so(s.front, &arguments[i], arguments[i + 1]):
            return error(
                &c.output, b"ERR CONFIG SET changes only notify-keyspace-events; set everything else, such as "
                b"max_memory_bytes, where the member is started")
    if letters == NULL:
        return reply_simple(&c.output, b"OK")
    words[0] = key_of(b"tenure.notices")
    words[1] = letters[0]
    return begin_atomic_write(s, c, words, 2)


cdef void read_letters(const Front* f, char* into, size_t size) noexcept nogil:
    """Of the group's notices, with a zero behind them."""
    cdef int32_t slot
    cdef const Root* root = versions_pin(f.store.versions, &slot)
    cdef Key letters = event_flags_letters(f.store.versions.base, root)
    cdef size_t taken = min(<size_t>letters.size, size - 1)
    memcpy(into, letters.bytes, taken)
    into[taken] = 0
    versions_unpin(f.store.versions, slot)


cdef bint config(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef const Front* f = s.front
    cdef char letters[64]
    cdef Vec[char]* out = &c.output
    cdef const char* names[SETTINGS]
    cdef const char* texts[SETTINGS]
    cdef int64_t numbers[SETTINGS]
    cdef char digits[20]
    cdef int32_t found = 0, i
    cdef uint32_t k
    cdef const Key* chosen[SETTINGS]                    # the pattern that chose it
    cdef FrontCounts counts
    cdef bint enough
    if is_word(&arguments[1], b"resetstat") and count == 2:
        add_up(f, &counts)
        front_counts_note(f.noted, &counts)
        return reply_simple(out, b"OK")
    if is_word(&arguments[1], b"rewrite") and count == 2:
        return error(out, b"ERR The server is running without a config file")
    if is_word(&arguments[1], b"set") and count >= 4 and count % 2 == 0:
        return set_config(s, c, arguments, count)
    if not is_word(&arguments[1], b"get"):
        if is_word(&arguments[1], b"set") or is_word(&arguments[1], b"resetstat"):
            return wrong_arity(out, b"config", arguments[1].bytes, arguments[1].size)
        return unknown_subcommand(out, b"config", &arguments[1])
    if count < 3:
        return wrong_arity(out, b"config", arguments[1].bytes, arguments[1].size)
    settings(f, names, texts, numbers)
    read_letters(f, letters, sizeof(letters))
    names[SETTINGS - 1], texts[SETTINGS - 1] = b"notify-keyspace-events", letters
    for i in range(SETTINGS):
        chosen[i] = NULL
        for k in range(2, count):
            if chosen[i] == NULL and asks_for(arguments[k], names[i]):
                chosen[i] = &arguments[k]
        if chosen[i] != NULL:
            found += 1
    enough = reply_map(out, found, c.protocol)
    for i in range(SETTINGS):
        if chosen[i] != NULL:
            if is_word(chosen[i], names[i]):
                enough = enough and reply_bulk(out, chosen[i].bytes, chosen[i].size)     # a name comes back as it was spelt
            else:
                enough = enough and bulk_text(out, names[i])
            if texts[i] != NULL:
                enough = enough and bulk_text(out, texts[i])
            else:
                enough = enough and reply_bulk(out, digits, resp_format(numbers[i], digits))
    return enough


# -------------------------------------------------------------------------------------------------------------- INFO

cdef bint wanted(const Key* arguments, uint32_t count, const char* section) noexcept nogil:
    cdef uint32_t i
    if count == 1:
        return True
    for i in range(1, count):
        if is_word(&arguments[i], section) or is_word(&arguments[i], b"all") or is_word(
                &arguments[i], b"everything") or is_word(&arguments[i], b"default"):
            return True
    return False


cdef bint heading(Vec[char]* text, const char* title) noexcept nogil:
    return (text.size == 0 or put_text(text, b"\r\n")) and put_text(text, title)


cdef bint put_stats(Vec[char]* text, const FrontCounts* counts) noexcept nogil:
    return (
        put_field(text, b"total_connections_received", <int64_t>counts.accepted)
        and put_field(text, b"total_commands_processed", <int64_t>counts.commands)
        and put_field(text, b"rejected_connections", <int64_t>counts.refused)
        and put_field(text, b"keyspace_hits", <int64_t>counts.keys_found)
        and put_field(text, b"keyspace_misses", <int64_t>counts.keys_absent)
        and put_field(text, b"lease_hits", <int64_t>counts.lease_hits)
        and put_field(text, b"lease_misses", <int64_t>counts.lease_misses)
        and put_field(text, b"read_index_reads", <int64_t>counts.read_index_reads)
        and put_field(text, b"ended_keys", <int64_t>counts.ended_keys)
        and put_field(text, b"expiry_marks", <int64_t>counts.ended_keys)     # as the first release calls them
        and put_field(text, b"writes", <int64_t>counts.writes)
        and put_field(text, b"forwarded_writes", <int64_t>counts.forwarded)
        and put_field(text, b"unknown_outcomes", <int64_t>counts.unknown_outcomes)
        and put_field(text, b"protocol_errors", <int64_t>counts.protocol_errors)
        and put_field(text, b"client_query_buffer_limit_disconnections", <int64_t>counts.overfull)
    )


cdef bint put_threads(Vec[char]* text, const Front* f) noexcept nogil:
    cdef FrontCounts counts
    cdef uint32_t i
    cdef bint enough = put_field(text, b"io_threads", f.config.io_threads)
    for i in range(1, f.sides_count):
        memset(&counts, 0, sizeof(counts))
        front_counts_add(&counts, f.sides[i].gauges)
        enough = (
            enough and put_text(text, b"io_thread_") and put_number(text, i) and put_text(text, b":clients=")
            and put_number(text, <int64_t>counts.clients) and put_text(text, b",commands=")
            and put_number(text, <int64_t>counts.commands) and put_text(text, b",busy_ms=")
            and put_number(text, <int64_t>counts.busy_ns // 1000000) and put_text(text, b"\r\n")
        )
    return enough


cdef void add_up(const Front* f, FrontCounts* counts) noexcept nogil:
    cdef uint32_t i
    memset(counts, 0, sizeof(FrontCounts))
    for i in range(f.sides_count):
        front_counts_add(counts, f.sides[i].gauges)


cdef bint put_human(Vec[char]* text, const char* name, int64_t bytes) noexcept nogil:
    """In megabytes with two digits behind the point, as in 1.25M."""
    cdef int64_t hundredths = (bytes * 100) >> 20
    return (
        put_text(text, name) and put_text(text, b":") and put_number(text, hundredths // 100)
        and put_text(text, b"." if hundredths % 100 > 9 else b".0") and put_number(text, hundredths % 100)
        and put_text(text, b"M\r\n")
    )


cdef bint put_memory(Vec[char]* text, const Front* f) noexcept nogil:
    """The process's, which the store shares with whatever else runs there; the limit is that of the dataset."""
    cdef int64_t bytes = resident_bytes()
    cdef int64_t dataset = <int64_t>f.store.space.in_use       # the loop's own: a number for people
    return (
        heading(text, b"# Memory\r\n") and put_field(text, b"used_memory", bytes)
        and put_human(text, b"used_memory_human", bytes) and put_field(text, b"used_memory_rss", bytes)
        and put_human(text, b"used_memory_rss_human", bytes) and put_field(text, b"used_memory_dataset", dataset)
        and put_field(text, b"maxmemory", max_memory(f)) and put_human(text, b"maxmemory_human", max_memory(f))
        and put_text(text, b"maxmemory_policy:noeviction\r\n")
    )


cdef bint put_slave(Vec[char]* text, const Place* place, uint32_t number) noexcept nogil:
    return (
        put_text(text, b"slave") and put_number(text, number) and put_text(text, b":ip=") and put_text(text, place.host)
        and put_text(text, b",port=") and put_number(text, place.port)
        and put_text(text, b",state=online,offset=" if place.connected else b",state=offline,offset=")
        and put_number(text, <int64_t>place.reached) and put_text(text, b",lag=0\r\n")
    )


cdef bint put_places(Vec[char]* text, const ClientSide* s) noexcept nogil:
    """Where a leader's followers are, or a follower's leader."""
    cdef const Places* table = places_in(s.places)
    cdef const Place* leader = places_leader(table)
    cdef const Place* all
    cdef uint32_t slaves = 0, i
    cdef bint enough = True
    cdef int64_t offset = <int64_t>gauge_get(&s.front.member.gauges.last_index)
    if gauge_get(&s.front.member.gauges.role) != LEADER:
        if leader != NULL:
            enough = (
                put_text(text, b"master_host:") and put_text(text, leader.host) and put_text(text, b"\r\n")
                and put_field(text, b"master_port", leader.port)
            )
        enough = (
            enough and put_text(text, b"master_link_status:")
            and put_text(text, b"up\r\n" if leader != NULL and leader.connected else b"down\r\n")
            and put_field(text, b"slave_repl_offset", offset)
        )
    elif table != NULL:
        all = places_of(table)
        for i in range(table.count):
            if all[i].id != table.self_id:
                enough = enough and put_slave(text, &all[i], slaves)
                slaves += 1
    return enough and put_field(text, b"connected_slaves", slaves) and put_field(text, b"master_repl_offset", offset)


cdef bint put_databases(Vec[char]* text, const Front* f) noexcept nogil:
    cdef const char* base = f.store.versions.base
    cdef int32_t slot
    cdef const Root* root = versions_pin(f.store.versions, &slot)
    cdef bint enough = True
    cdef uint32_t i
    for i in range(<uint32_t>OWN_DATABASE):
        if root.databases[i].keys:
            enough = (
                enough and put_text(text, b"db") and put_number(text, i) and put_text(text, b":keys=")
                and put_number(text, <int64_t>tree_count(base, root.databases[i].keys)) and put_text(text, b",expires=")
                and put_number(text, <int64_t>tree_count(base, root.databases[i].ends)) and put_text(text, b",avg_ttl=0\r\n")
            )
    versions_unpin(f.store.versions, slot)
    return enough


cdef bint put_info(ClientSide* s, Vec[char]* text, const Key* arguments, uint32_t count) noexcept nogil:
    cdef const Front* f = s.front
    cdef MemberGauges* m = f.member.gauges
    cdef int64_t remaining_ns = lease_expiry_ns(f.member.lease) - clock_now_ns()
    cdef FrontCounts counts
    cdef int64_t up_s = (clock_monotonic_ns() - f.started_ns) // 1000000000
    cdef bint enough = True
    add_up(f, &counts)
    front_counts_since(&counts, f.noted)
    if wanted(arguments, count, b"server"):
        enough = (
            enough and heading(text, b"# Server\r\nredis_version:") and put_text(text, SERVER_VERSION)
            and put_text(text, b"\r\nredis_mode:standalone\r\nserver_name:tenure\r\n") and put_field(text, b"tcp_port", f.port)
            and put_field(text, b"arch_bits", 8 * sizeof(void*)) and put_field(text, b"process_id", getpid())
            and put_field(text, b"uptime_in_seconds", up_s) and put_field(text, b"uptime_in_days", up_s // 86400)
            and put_threads(text, f)
        )
    if wanted(arguments, count, b"clients"):
        enough = (
            enough and heading(text, b"# Clients\r\n") and put_field(text, b"connected_clients", <int64_t>counts.clients)
            and put_field(text, b"maxclients", f.config.max_clients)
            # relaxed: a number for people
            and put_field(text, b"blocked_clients", <int64_t>f.gauges.blocked.load(memory_order_relaxed))
        )
    if wanted(arguments, count, b"memory"):
        enough = enough and put_memory(text, f)
    if wanted(arguments, count, b"persistence"):
        # what was acknowledged is in the log of a majority
        enough = enough and heading(text, b"# Persistence\r\nloading:0\r\naof_enabled:1\r\naof_last_write_status:ok\r\n")
    if wanted(arguments, count, b"stats"):
        enough = enough and heading(text, b"# Stats\r\n") and put_stats(text, &counts)
    if wanted(arguments, count, b"replication"):
        # as they stood at the end of the loop's last pass
        enough = (
            enough and heading(text, b"# Replication\r\nrole:")
            and put_text(text, role_of(f)) and put_text(text, b"\r\n") and put_places(text, s)
            and put_field(text, b"member_id", <int64_t>gauge_get(&m.member_id))
            and put_field(text, b"leader_id", <int64_t>gauge_get(&m.leader))
            and put_field(text, b"term", <int64_t>gauge_get(&m.term))
            and put_field(text, b"commit_index", <int64_t>gauge_get(&m.commit_index))
            and put_field(text, b"applied_index", <int64_t>gauge_get(&m.applied_index))
            and put_field(text, b"lease_remaining_ms", max(remaining_ns, <int64_t>0) // 1000000)
        )
    if wanted(arguments, count, b"cluster"):
        enough = enough and heading(text, b"# Cluster\r\ncluster_enabled:0\r\n")
    if wanted(arguments, count, b"keyspace"):
        enough = enough and heading(text, b"# Keyspace\r\n") and put_databases(text, f)
    return enough


cdef bint info(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Vec[char] text
    cdef bint enough
    memset(&text, 0, sizeof(text))
    enough = put_info(s, &text, arguments, count) and reply_text(&c.output, text.data, text.size, c.protocol)
    text.release()
    return enough


# -------------------------------------------------------------------------------------------------------------- rest

cdef bint ping(Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    if count > 2:
        return wrong_arity(&c.output, b"ping", NULL, 0)
    if c.subscriptions.size and c.protocol == 2:          # in the form of what else comes there
        return reply_array(&c.output, 2) and bulk_text(&c.output, b"pong") and (
            reply_bulk(&c.output, arguments[1].bytes, arguments[1].size) if count == 2 else bulk_text(&c.output, b""))
    if count == 2:
        return reply_bulk(&c.output, arguments[1].bytes, arguments[1].size)
    return reply_raw(&c.output, b"+PONG\r\n", 7)


cdef bint select(Client* c, const Key* argument) noexcept nogil:
    cdef int64_t number = 0
    if not resp_integer(argument.bytes, argument.size, &number):
        return error(&c.output, b"ERR value is not an integer or out of range")
    if number > 2147483647 or number < -2147483648:
        return error(&c.output, b"ERR value is out of range, value must between -2147483648 and 2147483647")
    if not 0 <= number < OWN_DATABASE:
        return error(&c.output, b"ERR DB index is out of range")
    c.database = <uint32_t>number
    return reply_simple(&c.output, b"OK")


cdef bint reset(ClientSide* s, Client* c) noexcept nogil:
    """As if it had just connected."""
    forget_parts(&c.transaction)
    forget_watched(&c.transaction)
    unsubscribe_all(s, c)
    stop_tracking(s, c)
    stop_monitoring(s, c)
    c.hearing = HEARS_ALL
    c.database = 0
    c.protocol = 2
    c.name_size = 0
    greet(s, c)
    return reply_simple(&c.output, b"RESET")


cdef bint session_execute(
        ClientSide* s, Client* c, const Command* what, const Key* arguments, uint32_t count) noexcept nogil:
    if what.session == SESSION_PING:
        return ping(c, arguments, count)
    if what.session == SESSION_ECHO:
        return reply_bulk(&c.output, arguments[1].bytes, arguments[1].size)
    if what.session == SESSION_AUTH:
        return auth(s, c, arguments, count)
    if what.session == SESSION_HELLO:
        return hello(s, c, arguments, count)
    if what.session == SESSION_CLIENT:
        return client(s, c, arguments, count)
    if what.session == SESSION_CONFIG:
        return config(s, c, arguments, count)
    if what.session == SESSION_COMMAND:
        return command_about_commands(&c.output, c.protocol, arguments, count)
    if what.session == SESSION_INFO:
        return info(s, c, arguments, count)
    if what.session == SESSION_ROLE:
        return role(s, c)
    if what.session == SESSION_SENTINEL:
        return sentinel(s, c, arguments, count)
    if what.session == SESSION_SUBSCRIBE:
        return subscribe(s, c, arguments, count, TO_CHANNEL)
    if what.session == SESSION_PSUBSCRIBE:
        return subscribe(s, c, arguments, count, TO_PATTERN)
    if what.session == SESSION_SSUBSCRIBE:
        return subscribe(s, c, arguments, count, TO_SHARD)
    if what.session == SESSION_UNSUBSCRIBE:
        return unsubscribe(s, c, arguments, count, TO_CHANNEL)
    if what.session == SESSION_PUNSUBSCRIBE:
        return unsubscribe(s, c, arguments, count, TO_PATTERN)
    if what.session == SESSION_SUNSUBSCRIBE:
        return unsubscribe(s, c, arguments, count, TO_SHARD)
    if what.session == SESSION_PUBSUB:
        return pubsub(s, c, arguments, count)
    if what.session == SESSION_RESET:
        return reset(s, c)
    if what.session == SESSION_OPERATION:
        return operate(s, c, what, arguments, count)
    if what.session == SESSION_QUIT:
        c.closing = True
        return reply_simple(&c.output, b"OK")
    return select(c, &arguments[1])


cdef Key key_of(const char* text) noexcept nogil:
    cdef Key key
    key.bytes = text
    key.size = <uint32_t>strlen(text)
    return key


declare_session(b"auth", SESSION_AUTH, -2, FLAG_FAST | FLAG_NO_SCRIPT, GROUP_CONNECTION, b"1.0.0",
                b"Authenticates the connection.")
declare_session(
    b"client", SESSION_CLIENT, -2, 0, GROUP_CONNECTION, b"2.4.0", b"Shows and controls the clients of this member.")
declare_session(b"command", SESSION_COMMAND, -1, 0, GROUP_SERVER, b"2.8.13", b"Describes the commands.")
declare_session(b"config", SESSION_CONFIG, -2, FLAG_ADMIN | FLAG_DANGEROUS, GROUP_SERVER, b"2.0.0",
                b"Shows the settings of this member.")
declare_session(
    b"discard", SESSION_DISCARD, 1, FLAG_FAST | FLAG_NO_SCRIPT, GROUP_TRANSACTIONS, b"2.0.0",
    b"Forgets the commands since MULTI.")
declare_session(b"echo", SESSION_ECHO, 2, FLAG_FAST, GROUP_CONNECTION, b"1.0.0", b"Returns its argument.")
declare_session(
    b"exec", SESSION_EXEC, 1, FLAG_NO_SCRIPT, GROUP_TRANSACTIONS, b"1.2.0", b"Runs the commands since MULTI as one.")
declare_session(
    b"hello", SESSION_HELLO, -1, FLAG_FAST | FLAG_NO_SCRIPT, GROUP_CONNECTION, b"6.0.0",
    b"Chooses the protocol version, and authenticates.")
declare_session(b"info", SESSION_INFO, -1, FLAG_DANGEROUS, GROUP_SERVER, b"1.0.0",
                b"Shows the state and the statistics of this member.")
declare_session(
    b"multi", SESSION_MULTI, 1, FLAG_FAST | FLAG_NO_SCRIPT, GROUP_TRANSACTIONS, b"1.2.0",
    b"Begins a transaction: later commands wait for EXEC.")
declare_session(b"ping", SESSION_PING, -1, FLAG_FAST, GROUP_CONNECTION, b"1.0.0", b"Tests the connection.")
declare_session(
    b"psubscribe", SESSION_PSUBSCRIBE, -2, FLAG_PUBSUB | FLAG_NO_SCRIPT, GROUP_PUBSUB, b"2.0.0",
    b"Listens to all channels that match a pattern.")
declare_session(
    b"punsubscribe", SESSION_PUNSUBSCRIBE, -1, FLAG_PUBSUB | FLAG_NO_SCRIPT, GROUP_PUBSUB, b"2.0.0",
    b"Stops listening to patterns.")
declare_session(b"quit", SESSION_QUIT, -1, FLAG_FAST | FLAG_NO_SCRIPT, GROUP_CONNECTION, b"1.0.0", b"Ends the connection.")
declare_session(
    b"role", SESSION_ROLE, 1, FLAG_FAST | FLAG_NO_SCRIPT | FLAG_ADMIN, GROUP_SERVER, b"2.8.12",
    b"Tells whether this member leads, and where the others are.")
declare_session(b"select", SESSION_SELECT, 2, FLAG_FAST, GROUP_CONNECTION, b"1.0.0", b"Changes the database of the connection.")
declare_session(
    b"sentinel", SESSION_SENTINEL, -2, FLAG_ADMIN, GROUP_SERVER, b"2.8.4",
    b"Returns the leader's address, as Redis Sentinel does.")
declare_session(
    b"pubsub", SESSION_PUBSUB, -2, 0, GROUP_PUBSUB, b"2.8.0", b"Lists channels and counts their subscribers on all members.")
declare_session(
    b"reset", SESSION_RESET, 1, FLAG_FAST | FLAG_NO_SCRIPT, GROUP_CONNECTION, b"6.2.0",
    b"Resets the connection to its initial state.")
declare_session(
    b"ssubscribe", SESSION_SSUBSCRIBE, -2, FLAG_PUBSUB | FLAG_NO_SCRIPT, GROUP_PUBSUB, b"7.0.0",
    b"Listens to a shard's channels.")
declare_session(
    b"sunsubscribe", SESSION_SUNSUBSCRIBE, -1, FLAG_PUBSUB | FLAG_NO_SCRIPT, GROUP_PUBSUB, b"7.0.0",
    b"Stops listening to a shard's channels.")
declare_session(
    b"subscribe", SESSION_SUBSCRIBE, -2, FLAG_PUBSUB | FLAG_NO_SCRIPT, GROUP_PUBSUB, b"2.0.0", b"Listens to channels.")
declare_session(
    b"unsubscribe", SESSION_UNSUBSCRIBE, -1, FLAG_PUBSUB | FLAG_NO_SCRIPT, GROUP_PUBSUB, b"2.0.0",
    b"Stops listening to channels.")
declare_session(
    b"unwatch", SESSION_UNWATCH, 1, FLAG_FAST | FLAG_NO_SCRIPT, GROUP_TRANSACTIONS, b"2.2.0", b"Forgets all watched keys.")
declare_session(
    b"watch", SESSION_WATCH, -2, FLAG_FAST | FLAG_NO_SCRIPT, GROUP_TRANSACTIONS, b"2.2.0",
    b"Cancels the next EXEC if a key changes before it.")
