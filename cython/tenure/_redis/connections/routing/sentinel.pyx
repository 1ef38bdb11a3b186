"""Every member answers Sentinel's commands on its own Redis port, so no Sentinel process has to run.

    client -> any member: where is the leader? -> the leader, until that connection breaks or `+switch-master` comes

The leader is the master, every other member is a slave, and each member is a Sentinel to the others. A request may use any
name for the cluster. SENTINEL MASTERS lists the cluster under its own name and under `mymaster`, which most examples use.
Answers come from the address table that the loop hands to each side (`addresses.pyx`), so they are this member's view, not
confirmed by a quorum. A client that is sent to a former leader loses nothing: its commands are forwarded, or it cannot
connect and asks again.
"""

from libc.stdint cimport int32_t, int64_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcpy
from libcpp.atomic cimport memory_order_relaxed

from tenure._core.literals cimport append_literal
from tenure._core.vec cimport Vec
from tenure._host.state.compiled cimport ROSTER_ADDRESS_BYTES
from tenure._host.state.gauges cimport gauge_get
from tenure._net.compiled cimport emit_array, emit_bulk, emit_integer, emit_map, emit_simple, resp_format_integer
from tenure._raft.types cimport LEADER
from tenure._redis.connections.state.compiled cimport (
    CONTACT_HAS_LEADER, AddressTable, MemberAddress, address_entries, addresses_leader, as_address_table, is_keyword,
    put_arity_error, put_bulk_text, put_error_reply, reply_unknown_subcommand,
)

cdef enum:
    RUN_ID_BYTES = 40


cdef const char* role_name(const Front* f) noexcept nogil:
    """Return `master` on the leader, and `slave` elsewhere. Every member accepts reads and writes regardless."""
    if gauge_get(&f.member.gauges.role) == LEADER:
        return b"master"
    return b"slave"                                       # the word that clients expect


cdef bint put_bulk_number(Vec[char]* out, int64_t value) noexcept nogil:
    cdef char digits[20]
    return emit_bulk(out, digits, resp_format_integer(value, digits))


cdef bint put_text_pair(Vec[char]* out, const char* name, const char* value) noexcept nogil:
    return put_bulk_text(out, name) and put_bulk_text(out, value)


cdef bint put_number_pair(Vec[char]* out, const char* name, int64_t value) noexcept nogil:
    return put_bulk_text(out, name) and put_bulk_number(out, value)


cdef const char* host_or_default(const MemberAddress* address, const char* otherwise) noexcept nogil:
    return otherwise if address == NULL else <const char*>address.host


# ---- ROLE

cdef bint put_leader_role(Vec[char]* out, const Front* f, const AddressTable* table, uint32_t more) noexcept nogil:
    cdef const MemberAddress* all = address_entries(table) if table != NULL else NULL
    cdef uint32_t count = 0, i
    cdef bint enough
    if table != NULL:
        for i in range(table.count):
            count += all[i].id != table.self_id
    enough = (
        emit_array(out, 3 + more) and put_bulk_text(out, b"master")
        and emit_integer(out, <int64_t>gauge_get(&f.member.gauges.last_index)) and emit_array(out, count)
    )
    if count != 0:
        for i in range(table.count):
            if all[i].id != table.self_id:
                enough = (
                    enough and emit_array(out, 3) and put_bulk_text(out, all[i].host) and put_bulk_number(out, all[i].port)
                    and put_bulk_number(out, <int64_t>all[i].last_index)
                )
    return enough


cdef bint role(ClientSide* s, Client* c) noexcept nogil:
    """Run ROLE. With several groups, members use ROLE to monitor each other, so their reply includes the identities."""
    if c.has_named_group:
        return put_role(s, c, 4) and put_identities(s, c)
    return put_role(s, c, 0)


cdef bint put_role(ClientSide* s, Client* c, uint32_t more) noexcept nogil:
    """Append ROLE's reply, with an array header that counts `more` further elements, which the caller appends."""
    cdef const Front* f = s.front
    cdef const AddressTable* table = as_address_table(s.addresses)
    cdef const MemberAddress* leader = addresses_leader(table)
    cdef Vec[char]* out = &c.output
    # relaxed: it orders nothing. With one group it is always CONTACT_HAS_LEADER.
    cdef bint is_led = f.shared.leader_contact.load(memory_order_relaxed) == CONTACT_HAS_LEADER
    if gauge_get(&f.member.gauges.role) == LEADER:
        return put_leader_role(out, f, table, more)
    return (
        emit_array(out, 5 + more) and put_bulk_text(out, b"slave") and put_bulk_text(out, host_or_default(leader, b""))
        and emit_integer(out, leader.port if leader != NULL else 0)
        and put_bulk_text(out, b"connected" if leader != NULL and leader.connected and is_led else b"connect")
        and emit_integer(out, <int64_t>gauge_get(&f.member.gauges.last_index))
    )


# ---- SENTINEL

cdef void format_run_id(uint64_t id, char* text) noexcept nogil:
    """Write a member's id as a Redis run id: 40 hexadecimal digits, zero-terminated."""
    cdef int i = RUN_ID_BYTES
    text[i] = 0
    while i > 0:
        i -= 1
        text[i] = b"0123456789abcdef"[id & 15]
        id >>= 4


cdef bint put_instance(Vec[char]* out, const char* name, const MemberAddress* address, const char* kind) noexcept nogil:
    """Write the five fields that all kinds of instance have."""
    cdef char id[RUN_ID_BYTES + 1]
    format_run_id(address.id, id)
    return (
        put_text_pair(out, b"name", name) and put_text_pair(out, b"ip", address.host)
        and put_number_pair(out, b"port", address.port)
        and put_text_pair(out, b"runid", id) and put_bulk_text(out, b"flags") and put_flags(out, address, kind)
    )


cdef bint put_flags(Vec[char]* out, const MemberAddress* address, const char* kind) noexcept nogil:
    cdef char flags[48]
    snprintf(
        flags, sizeof(flags), b"%s%s", kind, <const char*>b"" if address.connected else <const char*>b",s_down,disconnected")
    return put_bulk_text(out, flags)


cdef bint put_master(
        Vec[char]* out, const Front* f, const AddressTable* table, const MemberAddress* leader, const char* name,
        int32_t protocol
) noexcept nogil:
    return (
        emit_map(out, 9, protocol) and put_instance(out, name, leader, b"master")
        and put_number_pair(out, b"config-epoch", <int64_t>gauge_get(&f.member.gauges.term))
        and put_number_pair(out, b"num-slaves", table.count - 1)
        and put_number_pair(out, b"num-other-sentinels", table.count - 1) and put_number_pair(out, b"quorum", table.quorum)
    )


cdef bint put_slave(Vec[char]* out, const MemberAddress* address, const MemberAddress* leader, int32_t protocol) noexcept nogil:
    cdef char name[ROSTER_ADDRESS_BYTES + 8]
    snprintf(name, sizeof(name), b"%s:%u", address.host, <unsigned int>address.port)
    return (
        emit_map(out, 10, protocol) and put_instance(out, name, address, b"slave")
        and put_text_pair(out, b"master-link-status", b"ok" if leader != NULL else b"err")
        and put_text_pair(out, b"master-host", host_or_default(leader, b"?"))
        and put_number_pair(out, b"master-port", leader.port if leader != NULL else 0)
        and put_number_pair(out, b"slave-priority", 100)
        and put_number_pair(out, b"slave-repl-offset", <int64_t>address.last_index)
    )


cdef bint put_other_members(
        Vec[char]* out, const AddressTable* table, uint64_t besides, bint sentinels, int32_t protocol) noexcept nogil:
    cdef const MemberAddress* leader = addresses_leader(table)
    cdef const MemberAddress* all
    cdef char id[RUN_ID_BYTES + 1]
    cdef uint32_t count = 0, i
    cdef bint enough
    if table == NULL:
        return emit_array(out, 0)
    all = address_entries(table)
    for i in range(table.count):
        count += all[i].id != besides
    enough = emit_array(out, count)
    for i in range(table.count):
        if all[i].id == besides:
            continue
        if sentinels:
            format_run_id(all[i].id, id)
            enough = enough and emit_map(out, 5, protocol) and put_instance(out, id, &all[i], b"sentinel")
        else:
            enough = enough and put_slave(out, &all[i], leader, protocol)
    return enough


cdef bint check_quorum(Vec[char]* out, const AddressTable* table) noexcept nogil:
    if table == NULL or table.connected_voters < table.quorum:
        return put_error_reply(out, b"NOQUORUM this member cannot reach a majority of the voters")
    return emit_simple(out, b"OK a majority of the voters is reachable")


cdef bint should_await_election(ClientSide* s, Client* c, const Key* what) noexcept nogil:
    """Clients treat "no master" as an error, so the request waits for a leader as long as a command would. A member that has
    failed, or has lost touch with the majority, answers at once, so that the client asks the next one."""
    cdef const AddressTable* table = as_address_table(s.addresses)
    cdef const MemberAddress* leader = addresses_leader(table)
    cdef bint is_cut_off = s.has_failed or (s.leader.port != 0 and table.connected_voters < table.quorum)
    if (leader == NULL or not leader.connected) and not is_cut_off and (
            is_keyword(what, b"get-master-addr-by-name") or is_keyword(what, b"master") or is_keyword(what, b"masters")):
        if c.election_deadline_ns == 0:
            c.election_deadline_ns = s.pass_ns + s.front.config.time_limit_ns
        if s.pass_ns < c.election_deadline_ns:
            c.paused = s.has_paused_clients = True
            return True
    c.election_deadline_ns = 0
    c.paused = False
    return False


cdef bint sentinel_command(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef const Front* f = s.front
    cdef const AddressTable* table = as_address_table(s.addresses)
    cdef const MemberAddress* leader = addresses_leader(table)
    cdef const Key* what = &arguments[1]
    cdef Vec[char]* out = &c.output
    cdef char text[256]
    cdef uint64_t own_id = gauge_get(&f.member.gauges.member_id)
    cdef bint alone = is_keyword(what, b"myid") or is_keyword(what, b"masters"), enough
    cdef uint32_t i
    if not (
        alone or is_keyword(what, b"get-master-addr-by-name") or is_keyword(what, b"master") or is_keyword(what, b"slaves")
        or is_keyword(what, b"replicas") or is_keyword(what, b"sentinels") or is_keyword(what, b"ckquorum")
    ):
        return reply_unknown_subcommand(out, b"sentinel", what)
    if count != (2 if alone else 3):
        return put_arity_error(out, b"sentinel", what.bytes, what.size)
    if is_keyword(what, b"myid"):
        format_run_id(own_id, text)
        return put_bulk_text(out, text)
    if is_keyword(what, b"masters"):
        if leader == NULL:
            return emit_array(out, 0)
        enough = emit_array(out, f.sentinel_name_count)
        for i in range(f.sentinel_name_count):
            enough = enough and put_master(out, f, table, leader, f.sentinel_names[i], c.protocol)
        return enough
    if is_keyword(what, b"get-master-addr-by-name"):
        if leader == NULL:
            return append_literal(out, b"_\r\n") if c.protocol == 3 else append_literal(out, b"*-1\r\n")
        return emit_array(out, 2) and put_bulk_text(out, leader.host) and put_bulk_number(out, leader.port)
    if is_keyword(what, b"master"):
        if leader == NULL:
            return put_error_reply(out, b"ERR no leader is currently known")
        i = min(arguments[2].size, <uint32_t>(sizeof(text) - 1))
        memcpy(text, arguments[2].bytes, i)                # echo the name that the client used
        text[i] = 0
        return put_master(out, f, table, leader, text, c.protocol)
    if is_keyword(what, b"ckquorum"):
        return check_quorum(out, table)
    if is_keyword(what, b"sentinels"):
        return put_other_members(out, table, own_id, True, c.protocol)
    return put_other_members(out, table, 0 if leader == NULL else leader.id, False, c.protocol)
