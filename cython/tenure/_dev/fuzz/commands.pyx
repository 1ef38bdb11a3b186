"""Target `redis`: executes requests on a leader. Each must produce exactly one complete reply. A follower that applies the
entries and a store that loads the leader's dump must both match the leader.

The input is a `InputHeader`, and then requests as a client sends them, with these abbreviations:

    a               a lower-case letter is a name, whose length the header chooses
    ...             repeats the arguments after it, with numbered names; as the first argument, it repeats the request
    CHECKSUM        at the end of an argument: the checksum that RESTORE expects there
    + MS [COLLECT]  as a request: time passes, and the leader may remove what has expired

`accepted` counts the commands that succeed. Thread-safe.
"""

from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free
from libc.string cimport memcmp, memcpy, memset, strcmp, strlen, strstr

from tenure._core.vec cimport Vec
from tenure._net.compiled cimport (
    RESP_COMPLETE, RespLimits, RespParser, resp_format_integer, resp_parse, resp_parse_integer, resp_release, resp_reset,
)
from tenure._redis.compiled cimport (
    FLAG_READ, FLAG_TRY_READ_FIRST, GROUP_SCRIPTING, MAX_REPLY_BYTES, Call, check_request, execute_atomic_write,
    execute_read, is_keyword, parse_integer,
)
from tenure._redis.encodings.compiled cimport checksum
from tenure._redis.scripting.compiled cimport close_spare_interpreters
from tenure._store.state.compiled cimport (
    EFFECT_KIND_COUNT, evict_step, has_claims, store_become_leader, store_new, store_release,
)
from tenure._store.tree.compiled cimport Key, Root, versions_pin, versions_unpin

import tenure._redis.commands.compiled  # no-cython-lint: registers the commands

cdef enum:
    NAME_CLASSES = 8            # letters that are this far apart have the same length
    MAX_VALUE_BYTES = 2 << 20
    SMALL_VALUE_BYTES = 4096
    REQUEST_COST = 2048         # in bytes of the input's budget
    ARGUMENT_COST = 256
    SCRIPT_COST = 1 << 19

cdef enum:
    OPTION_RESP3 = 1
    OPTION_BATCHED = 2          # several requests share an entry
    OPTION_OLD_EFFECTS = 4      # only effect kinds that all releases support
    OPTION_SMALL_VALUES = 8

cdef struct InputHeader:
    uint8_t flags
    uint8_t count               # this and `lengths` are size codes (sizes.pxd)
    uint8_t lengths[NAME_CLASSES]

cdef struct CommandRun:
    InputHeader header
    StorePair pair
    int64_t now_ms
    uint64_t work_spent         # estimated work so far, limited by MAX_EXPANDED_BYTES
    uint64_t accepted
    Vec[Key] abbreviated_arguments
    Vec[Key] arguments          # allocated separately, so that sanitizers catch overruns
    Vec[char] scratch
    Vec[char] reply


cdef size_t mutate_header(char* data, size_t size, size_t limit, uint32_t seed) noexcept nogil:
    """A `Resealer` that sometimes changes the input's header, which blind mutations rarely hit."""
    cdef size_t at
    while size >= sizeof(InputHeader) and next_random(&seed) % 8 == 0:
        at = next_random(&seed) % sizeof(InputHeader)
        data[at] = <char> next_random(&seed)
    return size


# ---- arguments

cdef bint add_argument(CommandRun* run, Key given, uint32_t serial) noexcept nogil:
    """Return False if the budget is exhausted."""
    cdef size_t marker_size = strlen(b"CHECKSUM")
    cdef char name[24]
    cdef size_t length = 0
    cdef uint64_t sum_
    if given.size == 1 and c"a" <= given.bytes[0] <= c"z":
        name[0] = given.bytes[0]
        length = decode_length(run.header.lengths[(name[0] - c"a") % NAME_CLASSES])
        given = Key(&name[0], 1 + (resp_format_integer(serial, name + 1) if serial else 0))
    run.scratch.clear()
    if run.work_spent > MAX_EXPANDED_BYTES or not append_padded(&run.scratch, given.bytes, given.size, length):
        return False
    length = run.scratch.size
    run.work_spent += ARGUMENT_COST + length
    cdef char* copy = exact_copy(run.scratch.data, length)
    if copy == NULL or not run.arguments.push(Key(copy, <uint32_t> length)):
        free(copy)
        return False
    if length >= marker_size and memcmp(copy + length - marker_size, b"CHECKSUM", marker_size) == 0:
        sum_ = checksum(copy, length - marker_size)
        memcpy(copy + length - marker_size, &sum_, 8)
    return True


cdef bint add_arguments(CommandRun* run, const Key* given, size_t count, uint32_t serial) noexcept nogil:
    cdef size_t i = 0, k
    while i < count and not is_keyword(given[i], b"..."):
        if not add_argument(run, given[i], serial if i + 1 == count else 0):
            return False
        i += 1
    for serial in range(decode_count(run.header.count) if i < count else 0):
        for k in range(i + 1, count):
            if not add_argument(run, given[k], serial):
                return False
    return run.arguments.size != 0


cdef void drop_arguments(CommandRun* run) noexcept nogil:
    cdef size_t i
    for i in range(run.arguments.size):
        free(<void*> run.arguments.data[i].bytes)
    run.arguments.clear()


# ---- execution

cdef bint skip_reply(const char* data, size_t size, size_t* at) noexcept nogil:
    """Skips one reply. False if there is none."""
    cdef size_t begin = at[0], end = at[0]
    cdef int64_t number = 0, items
    cdef char mark
    if begin >= size:
        return False
    mark = data[begin]
    while end + 1 < size and not (data[end] == c"\r" and data[end + 1] == c"\n"):
        if data[end] == c"\n":
            return False
        end += 1
    if end + 1 >= size:
        return False
    at[0] = end + 2
    if mark == c"+" or mark == c"-" or mark == c"_" or mark == c"," or mark == c"#" or mark == c"(":
        return True
    if not resp_parse_integer(data + begin + 1, end - begin - 1, &number):
        return False
    if mark == c":":
        return True
    if number < 0:
        return number == -1 and (mark == c"$" or mark == c"*")
    if mark == c"$" or mark == c"=":
        if <uint64_t> number + strlen(b"\r\n") > size - at[0] or memcmp(data + at[0] + number, b"\r\n", strlen(b"\r\n")) != 0:
            return False
        at[0] += <size_t> number + 2
        return True
    if mark != c"*" and mark != c"%" and mark != c"~":
        return False
    items = number * 2 if mark == c"%" else number
    while items > 0:
        if not skip_reply(data, size, at):
            return False
        items -= 1
    return True


cdef bint is_slow(const CommandRun* run, const Call* c) noexcept nogil:
    """Whether the command is valid but too expensive to fuzz."""
    cdef int64_t count = 0
    if strcmp(c.command.name, b"lcs") == 0:
        return state_bytes(run.pair.leader) > 8192
    return strstr(c.command.name, b"rand") != NULL and c.count > 2 and parse_integer(c.arguments[2], &count) and count < -99


cdef const char* execute(CommandRun* run) noexcept nogil:
    cdef const Root* root
    cdef int32_t slot
    cdef size_t end = 0
    cdef bint done = False
    cdef Call c
    memset(&c, 0, sizeof(c))
    run.reply.clear()
    c.arguments = run.arguments.data
    c.count = <uint32_t> run.arguments.size
    c.protocol = 3 if run.header.flags & OPTION_RESP3 else 2
    c.reply = &run.reply
    c.read_store = run.pair.leader
    c.command = check_request(c.arguments, c.count, c.reply)
    if c.command != NULL:
        if c.command.run == NULL or is_slow(run, &c):       # commands without `run` need a connection
            return NULL
        if c.command.flags & (FLAG_READ | FLAG_TRY_READ_FIRST) and not run.header.flags & OPTION_BATCHED:
            root = versions_pin(run.pair.leader.versions, &slot)
            done = execute_read(&c, run.pair.leader.versions.base, root, run.now_ms)
            versions_unpin(run.pair.leader.versions, slot)
        if not done:
            execute_atomic_write(&c, run.pair.leader, run.now_ms)
            evict_step(run.pair.leader, run.now_ms)
        run.work_spent += SCRIPT_COST if c.command.group == GROUP_SCRIPTING else 0
    run.work_spent += REQUEST_COST + run.reply.size + state_bytes(run.pair.leader) // 8
    run.now_ms += 1
    if c.out_of_memory and run.reply.size <= MAX_REPLY_BYTES:
        return b"memory ran out in a small reply"
    if c.undecided and has_claims(&run.pair.leader.versions.head):      # a member would make the command wait
        run.accepted += 1
        return commit(&run.pair)
    if not c.out_of_memory and (not skip_reply(run.reply.data, run.reply.size, &end) or end != run.reply.size):
        return b"the answer to a request is not one whole reply"
    run.accepted += run.reply.data[0] != c"-"
    if run.header.flags & OPTION_BATCHED and run.now_ms % 4:
        return NULL
    return commit(&run.pair)


cdef const char* run_request(CommandRun* run, const Key* given, size_t count) noexcept nogil:
    cdef const char* violation = NULL
    cdef bint is_repeated = is_keyword(given[0], b"...")
    cdef int64_t passed_ms = 0
    cdef uint32_t serial
    if count > 1 and is_keyword(given[0], b"+") and parse_integer(given[1], &passed_ms):
        run.now_ms += <uint32_t> passed_ms
        if count > 2:
            return expire_and_commit(&run.pair, run.now_ms)
        return NULL
    for serial in range(decode_count(run.header.count) if is_repeated else 1):
        if violation == NULL and add_arguments(run, given + is_repeated, count - is_repeated, serial):
            violation = execute(run)
        drop_arguments(run)
    return violation


cdef const char* run_requests(CommandRun* run, char* data, size_t size) noexcept nogil:
    cdef RespParser p
    cdef RespLimits limits
    cdef const char* violation = NULL
    cdef size_t at = 0, i
    memset(&p, 0, sizeof(p))
    limits.arguments = limits.argument_bytes = limits.request_bytes = MAX_EXPANDED_BYTES
    resp_reset(&p)
    while violation == NULL and resp_parse(&p, data + at, size - at, &limits, True) == RESP_COMPLETE:
        run.abbreviated_arguments.clear()
        for i in range(p.arguments.size):
            run.abbreviated_arguments.push(Key(data + at + p.arguments.data[i].offset, p.arguments.data[i].size))
        if run.abbreviated_arguments.size:
            violation = run_request(run, run.abbreviated_arguments.data, run.abbreviated_arguments.size)
        at += p.at
        resp_reset(&p)
    resp_release(&p)
    if violation == NULL:
        violation = commit(&run.pair)
    if violation == NULL and state_bytes(run.pair.leader) <= MAX_EXPANDED_BYTES:
        violation = copy_via_dump(run.pair.leader, run.pair.follower)
    return violation


cdef const char* fuzz_redis(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    cdef const char* violation = NULL
    cdef CommandRun run
    if size < sizeof(InputHeader):
        return NULL
    memset(&run, 0, sizeof(run))
    memcpy(&run.header, data, sizeof(InputHeader))
    run.pair = StorePair(store_new(0), store_new(0), 0)
    run.now_ms = 1000
    cdef char* copy = exact_copy(data + sizeof(InputHeader), size - sizeof(InputHeader))
    if copy != NULL and run.pair.leader != NULL and run.pair.follower != NULL:
        run.pair.leader.startup_settings.is_hosted = True
        store_become_leader(run.pair.leader, 1, 0)
        run.pair.leader.head.max_effect_kind = 0 if run.header.flags & OPTION_OLD_EFFECTS else EFFECT_KIND_COUNT - 1
        run.pair.leader.head.max_value_size = SMALL_VALUE_BYTES if run.header.flags & OPTION_SMALL_VALUES else MAX_VALUE_BYTES
        violation = run_requests(&run, copy, size - sizeof(InputHeader))
    accepted[0] += run.accepted
    close_spare_interpreters()
    run.abbreviated_arguments.release()
    run.arguments.release()
    run.scratch.release()
    run.reply.release()
    store_release(run.pair.leader)
    store_release(run.pair.follower)
    free(copy)
    return violation
