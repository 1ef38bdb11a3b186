"""Decides whether a history of client operations is linearizable. It is if the operations have an order that agrees with real
time, and in which a plain map would have given the answers that the clients saw.

Each key is checked alone, because a history is linearizable exactly when its part on every key is. The search is Wing and
Gong's, in Lowe's just-in-time form. It walks over the key's calls and returns in time order. It *places* (linearizes) an
operation only when it cannot pass a return otherwise. A *configuration* is the state of the search: the event at which it
waits, the key's value, and one bit per live operation that is already placed. No configuration is entered twice. The walk is
depth first, so a correct history seldom costs more than one pass.

Only one thread at a time may use a `Checker`. It owns only its buffers, and only `check` touches Python objects. If the search
hits a limit, the result is UNDECIDED.

An operation is *definite* if its outcome is known, and *unknown* otherwise. Four reductions keep the walk narrow. Each comes
with the reason why it loses no linearizable history:

1. *Observers are placed at once.* An observer is a definite operation that leaves the value unchanged: a read, a failed cas,
   or a del of nothing. An observer that is legal now is placed now. In any legal order it can be moved here from a later
   position: all other operations see the same values, and the observer has been called and has not returned.
2. *Unobserved unknown effects are left out.* Suppose that an unknown operation u is placed, and that the next change is
   blind (a set, or an unknown del), with no observer between. Then the same order is legal without u. So consider a legal
   order with the fewest unknown operations. In that order, the effect of each is seen by an observer or by a change that
   depends on it. The search follows that order. If reduction 1 had already placed the observers that follow u there, the
   search's own order would be legal without u, which contradicts the minimality. Hence no blind operation is placed after
   an unknown operation whose effect no operation has seen. For the same reason, no unknown operation is placed where it
   changes nothing, and unknown reads are dropped.
3. *Horizon.* An unknown operation's horizon is the last return of a definite operation that could see its effect. By 2, the
   unknown operation is useless after its horizon. It is dropped if the horizon lies before its call, and is retired at the
   horizon otherwise. That is why unknown writes of unique values cost nothing. An operation whose effect another unknown
   operation could see is never retired.
4. *Twins.* Unknown operations with equal arguments never return, and are interchangeable once called. So they are placed in
   the order of their calls. For this purpose, all texts that no other operation mentions count as one text, because no
   operation on the key can tell them apart.
"""

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from libc.limits cimport LLONG_MAX, LLONG_MIN
from libc.string cimport memcmp, memcpy, memset

from tenure._dev.proof.world cimport OP_CAS, OP_DEL, OP_GET, OP_INCR, OP_SET, STATUS_FAIL, STATUS_OK, STATUS_UNKNOWN

cdef enum EventType:
    CALL = 0
    RETURN = 1
    RETIRE = 2

cdef enum MemoResult:
    NEWLY_SEEN = 1
    SEEN_BEFORE = 0
    BOUND_HIT = -1
    # or NO_MEMORY

cdef int64_t NEVER = LLONG_MAX
cdef int64_t BEFORE_ALL = LLONG_MIN
cdef int64_t INTEGER_LIMIT = (<int64_t> 1) << 60


# ---- the model: one register that is absent, an integer or a text -----------------------------------------------------

cdef inline bint is_integer(int64_t word) noexcept nogil:
    return (word & 1) == 0 and word != word_absent()


cdef inline bint is_legal(const HistoryItem* item, int64_t state, int64_t* after) noexcept nogil:
    """Whether `item` may come next when the key holds `state`. Sets `after` to the resulting value."""
    cdef int64_t sum
    after[0] = state
    if item.kind == OP_SET:
        after[0] = item.arg1
        return True
    if item.kind == OP_GET:
        return state == item.out
    if item.kind == OP_INCR:
        if not is_integer(state) and state != word_absent():
            return not item.unknown and item.out == word_not_integer()
        sum = integer_word(item.arg1) if state == word_absent() else state + integer_word(item.arg1)
        after[0] = sum
        return item.unknown or item.out == sum
    if item.kind == OP_CAS:
        if item.unknown or item.out == 1:
            after[0] = item.arg2
            return state == item.arg1
        return state != item.arg1
    after[0] = word_absent()
    if item.unknown or item.out == 1:
        return state != word_absent()
    return state == word_absent()


cdef inline bint could_produce(const HistoryItem* item, int64_t word) noexcept nogil:
    """Whether `item` could produce `word` from some state. False positives are allowed."""
    if item.kind == OP_SET:
        return item.arg1 == word
    if item.kind == OP_CAS:
        return item.arg2 == word
    if item.kind == OP_INCR:
        return is_integer(word)
    return word == word_absent()


# ---- preprocessing ----------------------------------------------------------------------------------------------------

cdef inline int64_t magnitude(int64_t value) noexcept nogil:
    """The absolute value, capped at INTEGER_LIMIT."""
    if value >= INTEGER_LIMIT or value <= -INTEGER_LIMIT:
        return INTEGER_LIMIT
    return value if value >= 0 else -value


cdef bint is_well_formed(const Operation* op) noexcept nogil:
    if op.kind < OP_SET or op.kind > OP_DEL or op.status < STATUS_OK or op.status > STATUS_UNKNOWN:
        return False
    if (op.kind == OP_SET and op.arg1 == word_absent()) or (op.kind == OP_CAS and op.arg2 == word_absent()):
        return False
    if op.status == STATUS_OK:
        if op.ret < op.call:
            return False
        if op.kind == OP_INCR and op.out != word_not_integer() and (
            not is_integer(op.out) or magnitude(op.out // 2) >= INTEGER_LIMIT
        ):
            return False
        if (op.kind == OP_CAS or op.kind == OP_DEL) and op.out != 0 and op.out != 1:
            return False
    return True


cdef bint integers_in_range(const Operation* ops, const uint32_t* order, size_t count) noexcept nogil:
    """Whether every sum that the search can compute fits in a word."""
    cdef int64_t most = 0
    cdef int64_t sums = 0
    cdef bint counts = False
    cdef size_t i
    cdef const Operation* op
    for i in range(count):
        op = &ops[order[i]]
        if op.status == STATUS_FAIL:
            continue
        if op.kind == OP_INCR:
            counts = True
            sums += magnitude(op.arg1)
            if sums >= INTEGER_LIMIT:
                return False
        elif op.kind == OP_SET and is_integer(op.arg1):
            most = max(most, magnitude(op.arg1 // 2))
        elif op.kind == OP_CAS and is_integer(op.arg2):
            most = max(most, magnitude(op.arg2 // 2))
    return not counts or most + sums < INTEGER_LIMIT


cdef bint record_observation(Checker* c, int64_t value, int64_t last) noexcept nogil:
    cdef Seen entry
    entry.value = value
    entry.last = last
    return c.seen.push(entry)


cdef int prepare_unknown_ops(Checker* c) noexcept nogil:
    """Sets horizon and twin of the unknown operations (reductions 3 and 4)."""
    cdef int64_t any_value = BEFORE_ALL      # the last return of an operation that could observe any value
    cdef int64_t any_present = BEFORE_ALL    # the same, for any value but absence
    cdef int64_t any_text = BEFORE_ALL
    cdef int64_t countable = BEFORE_ALL      # the horizon due to unknown increments, which accept any integer or absence
    cdef bint increments = False
    cdef HistoryItem* item
    cdef int64_t before, left, horizon
    cdef const Seen* found
    cdef size_t i
    cdef HistoryItem* other
    c.seen.clear()
    for i in range(c.items.size):
        item = &c.items.data[i]
        if item.kind == OP_GET:
            if not record_observation(c, item.out, item.ret):
                return NO_MEMORY
        elif item.kind == OP_INCR:
            increments = True
            if item.unknown:
                countable = NEVER
            elif item.out == word_not_integer():
                any_text = max(any_text, item.ret)
            else:
                before = item.out - integer_word(item.arg1)
                if (not record_observation(c, before, item.ret)
                        or (before == 0 and not record_observation(c, word_absent(), item.ret))):
                    return NO_MEMORY
        elif item.kind == OP_CAS:
            if not item.unknown and item.out == 0:
                any_value = max(any_value, item.ret)
                if not record_observation(c, item.arg1, BEFORE_ALL):
                    return NO_MEMORY
            else:
                before = NEVER if item.unknown else item.ret
                if not record_observation(c, item.arg1, before):
                    return NO_MEMORY
        elif item.kind == OP_DEL and not item.unknown:
            if item.out == 1:
                any_present = max(any_present, item.ret)
            elif not record_observation(c, word_absent(), item.ret):
                return NO_MEMORY
    sort_seen(c.seen.data, c.seen.size)
    c.scratch.clear()
    for i in range(c.items.size):
        item = &c.items.data[i]
        if not item.unknown:
            continue
        if item.kind == OP_INCR:
            horizon = NEVER  # another unknown increment can build on its result
        else:
            left = item.arg1 if item.kind == OP_SET else item.arg2 if item.kind == OP_CAS else word_absent()
            found = find_seen(c.seen.data, c.seen.size, left)
            horizon = any_value
            if found != NULL:
                horizon = max(horizon, found.last)
            if left != word_absent():
                horizon = max(horizon, any_present)
            if left & 1:
                horizon = max(horizon, any_text)
            else:
                horizon = max(horizon, countable)
            if found == NULL and left != word_absent() and (left & 1 or not increments):
                if item.kind == OP_SET:
                    item.arg1 = word_unnamed()
                else:
                    item.arg2 = word_unnamed()
        item.horizon = horizon
        if horizon >= item.call and not c.scratch.push(<uint32_t> i):
            return NO_MEMORY
    sort_by_effect(c.scratch.data, c.scratch.size, c.items.data)
    for i in range(1, c.scratch.size):
        item = &c.items.data[c.scratch.data[i]]
        other = &c.items.data[c.scratch.data[i - 1]]
        if item.kind == other.kind and item.arg1 == other.arg1 and item.arg2 == other.arg2:
            # Equal arguments have equal horizons, so twins retire together.
            item.twin = <int32_t> c.scratch.data[i - 1]
    return 0


cdef int load_key(Checker* c, const Operation* ops, const uint32_t* order, size_t count) noexcept nogil:
    """Build the items and events for one key, and assign each live operation a slot."""
    cdef size_t i, words
    cdef const Operation* op
    cdef HistoryItem item
    cdef HistoryItem* at
    cdef HistoryEvent event
    cdef bint any_unknown = False
    cdef int32_t slots = 0
    c.items.clear()
    c.events.clear()
    for i in range(count):
        op = &ops[order[i]]
        if op.status == STATUS_FAIL:
            continue
        if op.status == STATUS_UNKNOWN and (op.kind == OP_GET or (op.kind == OP_CAS and op.arg1 == op.arg2)):
            continue  # it has no effect and observes nothing
        item.arg1 = op.arg1 if op.kind != OP_DEL else 0
        item.arg2 = op.arg2 if op.kind == OP_CAS else 0
        item.out = op.out
        item.call = op.call
        item.ret = op.ret
        item.horizon = NEVER
        item.source = order[i]
        item.slot = -1
        item.twin = -1
        item.kind = <uint8_t> op.kind
        item.unknown = op.status == STATUS_UNKNOWN
        item.observer = not item.unknown and (
            op.kind == OP_GET
            or (op.kind == OP_INCR and op.out == word_not_integer())
            or (op.kind == OP_CAS and (op.out == 0 or op.arg1 == op.arg2))
            or (op.kind == OP_DEL and op.out == 0)
        )
        item.blind = op.kind == OP_SET or (op.kind == OP_DEL and item.unknown)
        any_unknown = any_unknown or item.unknown
        if not c.items.push(item):
            return NO_MEMORY
    if any_unknown and prepare_unknown_ops(c) != 0:
        return NO_MEMORY
    for i in range(c.items.size):
        at = &c.items.data[i]
        if at.unknown and at.horizon < at.call:
            continue
        event.item = <uint32_t> i
        event.time = at.call
        event.type = CALL
        if not c.events.push(event):
            return NO_MEMORY
        event.time = at.horizon if at.unknown else at.ret
        event.type = RETIRE if at.unknown else RETURN
        if (not at.unknown or at.horizon != NEVER) and not c.events.push(event):
            return NO_MEMORY
    sort_events(c.events.data, c.events.size)
    c.scratch.clear()
    for i in range(c.events.size):
        at = &c.items.data[c.events.data[i].item]
        if c.events.data[i].type != CALL:
            if not c.scratch.push(<uint32_t> at.slot):
                return NO_MEMORY
        elif c.scratch.size:
            c.scratch.size -= 1
            at.slot = <int32_t> c.scratch.data[c.scratch.size]
        else:
            at.slot = slots
            slots += 1
    words = (<size_t> slots + 63) // 64
    c.words = words if words else 1
    if not (c.live.reserve(c.words) and c.observing.reserve(c.words) and c.placed.reserve(c.words)
            and c.slots.reserve(<size_t> slots + 1)):
        return NO_MEMORY
    return 0


# ---- memoised configurations -------------------------------------------------------------------------------------------
# A configuration is `words + 2` integers: event and "the last change was an unknown operation", value, placed bits.

cdef inline uint64_t hash_config(const uint64_t* config, size_t size) noexcept nogil:
    cdef uint64_t h = 0x9e3779b97f4a7c15u
    cdef size_t i
    for i in range(size):
        h = (h ^ config[i]) * 0xff51afd7ed558ccdu
        h ^= h >> 32
    return h


cdef int memoise_config(Checker* c, uint32_t* index) noexcept nogil:
    """Memoise the configuration that was written just past the end of `configs`. Returns a `MemoResult` code."""
    cdef size_t size = c.words + 2
    cdef size_t count = c.configs.size // size
    cdef uint64_t* fresh = c.configs.data + c.configs.size
    cdef size_t i, slot
    if (count + 1) * 2 > c.mask + 1:
        if <int64_t> ((count + 1) * size * 8 + (c.mask + 1) * 8) > c.max_bytes or count > 0x7ffffff0u:
            return BOUND_HIT
        if not c.table.reserve((c.mask + 1) * 2):
            return NO_MEMORY
        c.mask = c.mask * 2 + 1
        memset(c.table.data, 0, (c.mask + 1) * sizeof(uint32_t))
        for i in range(count):
            slot = <size_t> hash_config(c.configs.data + i * size, size) & c.mask
            while c.table.data[slot]:
                slot = (slot + 1) & c.mask
            c.table.data[slot] = <uint32_t> (i + 1)
    if <int64_t> ((c.configs.size + size) * 8) > c.max_bytes:
        return BOUND_HIT
    slot = <size_t> hash_config(fresh, size) & c.mask
    while c.table.data[slot]:
        if memcmp(c.configs.data + (c.table.data[slot] - 1) * size, fresh, size * 8) == 0:
            return SEEN_BEFORE
        slot = (slot + 1) & c.mask
    c.table.data[slot] = <uint32_t> (count + 1)
    c.configs.size += size
    index[0] = <uint32_t> count
    return NEWLY_SEEN


# ---- the walk ----------------------------------------------------------------------------------------------------------

cdef inline bint test_slot_bit(const uint64_t* bits, int32_t slot) noexcept nogil:
    return (bits[slot >> 6] >> (slot & 63)) & 1


cdef inline void set_slot_bit(uint64_t* bits, int32_t slot) noexcept nogil:
    bits[slot >> 6] |= (<uint64_t> 1) << (slot & 63)


cdef inline void clear_slot_bit(uint64_t* bits, int32_t slot) noexcept nogil:
    bits[slot >> 6] &= ~((<uint64_t> 1) << (slot & 63))


cdef inline void add_live_operation(Checker* c, uint32_t number) noexcept nogil:
    cdef HistoryItem* item = &c.items.data[number]
    c.slots.data[item.slot] = <int32_t> number
    set_slot_bit(c.live.data, item.slot)
    if item.observer:
        set_slot_bit(c.observing.data, item.slot)


cdef inline void remove_live_operation(Checker* c, uint32_t number) noexcept nogil:
    cdef int32_t slot = c.items.data[number].slot
    clear_slot_bit(c.live.data, slot)
    clear_slot_bit(c.observing.data, slot)


cdef void rewind(Checker* c, size_t position) noexcept nogil:
    """Restore the set of live operations to just before event `position`."""
    cdef HistoryEvent* event
    while c.position > position:
        c.position -= 1
        event = &c.events.data[c.position]
        if event.type == CALL:
            remove_live_operation(c, event.item)
        else:
            add_live_operation(c, event.item)


cdef inline int place_observers(Checker* c, int64_t state, bint* any_placed) noexcept nogil:
    """Apply reduction 1 after the value changes."""
    cdef size_t w
    cdef uint64_t rest
    cdef int32_t slot
    cdef int64_t after
    for w in range(c.words):
        rest = c.observing.data[w] & ~c.placed.data[w]
        while rest:
            slot = <int32_t> (w * 64) + lowest_bit(rest)
            rest &= rest - 1
            if is_legal(&c.items.data[c.slots.data[slot]], state, &after):
                set_slot_bit(c.placed.data, slot)
                any_placed[0] = True
                if not c.path.push(<uint32_t> c.slots.data[slot]):
                    return NO_MEMORY
    return 0


cdef bint is_dead_end(Checker* c, const HistoryItem* blocked, int64_t state) noexcept nogil:
    """Whether `blocked` needs a value that the key does not hold, and that no unplaced live operation could write."""
    cdef size_t w
    cdef uint64_t rest
    cdef const HistoryItem* item
    cdef int64_t wanted
    if blocked.kind == OP_GET:
        wanted = blocked.out
    elif blocked.kind == OP_CAS and blocked.out == 1:
        wanted = blocked.arg1
    else:
        return False
    if state == wanted:
        return False
    for w in range(c.words):
        rest = c.live.data[w] & ~c.observing.data[w] & ~c.placed.data[w]
        while rest:
            item = &c.items.data[c.slots.data[w * 64 + lowest_bit(rest)]]
            rest &= rest - 1
            if could_produce(item, wanted):
                return False
    return True


cdef inline bint may_place(Checker* c, const HistoryItem* item, int64_t state, bint unmet, int64_t* after) noexcept nogil:
    """Whether `item` is legal in `state`, and reductions 2 and 4 allow placing it."""
    if (unmet and item.blind) or not is_legal(item, state, after):
        return False
    if item.unknown:
        return after[0] != state and (item.twin < 0 or test_slot_bit(c.placed.data, c.items.data[item.twin].slot))
    return True


cdef int push_candidates(Checker* c, const HistoryItem* blocked, int64_t state, bint unmet) noexcept nogil:
    """Puts every possible next operation on the stack, the most promising on top. 0, BOUND_HIT or NO_MEMORY."""
    cdef size_t w
    cdef uint64_t rest
    cdef int64_t after, ignored
    cdef HistoryItem* item
    cdef Frame frame
    cdef uint64_t* config
    cdef int rank, this_rank, kept
    for rank in range(3):
        for w in range(c.words):
            rest = c.live.data[w] & ~c.observing.data[w] & ~c.placed.data[w]
            while rest:
                frame.item = c.slots.data[w * 64 + lowest_bit(rest)]
                rest &= rest - 1
                item = &c.items.data[frame.item]
                if not may_place(c, item, state, unmet, &after):
                    continue
                this_rank = 2 if item == blocked else 1 if is_legal(blocked, after, &ignored) else 0
                if this_rank != rank:
                    continue
                if not c.configs.reserve(c.configs.size + c.words + 2):
                    return NO_MEMORY
                config = c.configs.data + c.configs.size
                config[0] = <uint64_t> c.position * 2 + (1 if item.unknown else 0)
                config[1] = <uint64_t> after
                memcpy(config + 2, c.placed.data, c.words * 8)
                set_slot_bit(config + 2, item.slot)
                c.steps_spent += 1
                kept = memoise_config(c, &frame.config)
                if kept < 0:
                    return kept
                frame.path_size = <uint32_t> c.path.size
                if kept == NEWLY_SEEN and not c.stack.push(frame):
                    return NO_MEMORY
    return 0


cdef int search_key(Checker* c, bint stop_at_furthest) noexcept nogil:
    """Search one key.

    With `stop_at_furthest`, repeat a failed search up to its furthest dead end, which `path` and `result` then describe.
    """
    cdef int64_t state = word_absent()
    cdef int64_t after = 0
    cdef int64_t next_state = 0
    cdef bint unmet = False   # the last change was an unknown operation whose effect is not observed yet
    cdef bint met
    cdef HistoryEvent* event
    cdef HistoryItem* item
    cdef HistoryItem* only
    cdef Frame frame
    cdef const uint64_t* config
    cdef size_t w
    cdef uint64_t rest
    cdef int32_t slot
    cdef int choices, code
    c.mask = 255
    if not c.table.reserve(256):
        return NO_MEMORY
    memset(c.table.data, 0, 256 * sizeof(uint32_t))
    memset(c.live.data, 0, c.words * 8)
    memset(c.observing.data, 0, c.words * 8)
    memset(c.placed.data, 0, c.words * 8)
    c.configs.clear()
    c.stack.clear()
    c.path.clear()
    c.position = 0
    while c.position < c.events.size:
        c.steps_spent += 1
        if c.steps_spent > c.steps_allowed:
            return UNDECIDED
        event = &c.events.data[c.position]
        item = &c.items.data[event.item]
        if event.type == CALL:
            add_live_operation(c, event.item)
            c.position += 1
            if item.observer and is_legal(item, state, &after):
                set_slot_bit(c.placed.data, item.slot)
                if not c.path.push(event.item):
                    return NO_MEMORY
            continue
        if event.type == RETIRE or test_slot_bit(c.placed.data, item.slot):
            remove_live_operation(c, event.item)
            clear_slot_bit(c.placed.data, item.slot)
            c.position += 1
            continue
        # An operation must be placed before the search can pass this return.
        choices = 0
        only = NULL
        for w in range(c.words):
            rest = c.live.data[w] & ~c.observing.data[w] & ~c.placed.data[w]
            while rest:
                slot = <int32_t> (w * 64) + lowest_bit(rest)
                rest &= rest - 1
                if may_place(c, &c.items.data[c.slots.data[slot]], state, unmet, &after):
                    choices += 1
                    if only == NULL:
                        only = &c.items.data[c.slots.data[slot]]
                        next_state = after
        if choices and is_dead_end(c, item, state):
            choices = 0
        if choices == 1:
            set_slot_bit(c.placed.data, only.slot)
            if not c.path.push(<uint32_t> (only - c.items.data)):
                return NO_MEMORY
            state = next_state
            met = False
            if place_observers(c, state, &met) != 0:
                return NO_MEMORY
            unmet = only.unknown and not met
            continue
        if choices == 0:
            if stop_at_furthest and c.position == c.furthest_position:
                c.result.operation = item.source
                c.result.state = state
                return VIOLATION
            if c.position > c.furthest_position:
                c.furthest_position = c.position
        else:
            code = push_candidates(c, item, state, unmet)
            if code != 0:
                return UNDECIDED if code == BOUND_HIT else NO_MEMORY
        if c.stack.size == 0:
            return VIOLATION
        c.stack.size -= 1
        frame = c.stack.data[c.stack.size]
        config = c.configs.data + <size_t> frame.config * (c.words + 2)
        rewind(c, <size_t> (config[0] >> 1))
        state = <int64_t> config[1]
        memcpy(c.placed.data, config + 2, c.words * 8)
        c.path.size = frame.path_size
        if not c.path.push(<uint32_t> frame.item):
            return NO_MEMORY
        met = False
        if place_observers(c, state, &met) != 0:
            return NO_MEMORY
        unmet = (config[0] & 1) and not met
    return LINEARIZABLE


cdef int check_key(Checker* c, const Operation* ops, const uint32_t* order, size_t count) noexcept nogil:
    cdef int verdict
    cdef size_t i
    if load_key(c, ops, order, count) != 0:
        return NO_MEMORY
    c.steps_spent = 0
    c.steps_allowed = c.max_steps + <int64_t> c.events.size * 2
    c.furthest_position = 0
    verdict = search_key(c, False)
    c.result.steps += c.steps_spent
    if verdict != VIOLATION:
        return verdict
    # Repeat the search up to its furthest point. This costs no more than the first run.
    c.steps_spent = 0
    c.steps_allowed = NEVER
    if search_key(c, True) != VIOLATION:
        return NO_MEMORY
    c.prefix.clear()
    for i in range(c.path.size):
        if not c.prefix.push(c.items.data[c.path.data[i]].source):
            return NO_MEMORY
    return VIOLATION


cdef void checker_init(Checker* checker, int64_t max_steps, int64_t max_bytes) noexcept nogil:
    memset(<void*> checker, 0, sizeof(Checker))
    checker.max_steps = max_steps
    checker.max_bytes = max_bytes


cdef void checker_release(Checker* checker) noexcept nogil:
    checker.prefix.release()
    checker.undecided.release()
    checker.order.release()
    checker.scratch.release()
    checker.items.release()
    checker.events.release()
    checker.seen.release()
    checker.slots.release()
    checker.live.release()
    checker.observing.release()
    checker.placed.release()
    checker.configs.release()
    checker.table.release()
    checker.stack.release()
    checker.path.release()


cdef int checker_run(Checker* checker, const Operation* ops, size_t count) noexcept nogil:
    """Check a whole history. Returns VIOLATION for the lowest key that has one, else UNDECIDED if any key is undecided."""
    cdef size_t i, start
    cdef int verdict
    memset(<void*> &checker.result, 0, sizeof(Result))
    checker.result.operation = -1
    checker.prefix.clear()
    checker.undecided.clear()
    if count > 0x3fffffffu:
        return BAD_INPUT
    if not checker.order.reserve(count):
        return NO_MEMORY
    for i in range(count):
        if not is_well_formed(&ops[i]):
            checker.result.operation = <int64_t> i
            return BAD_INPUT
        checker.order.data[i] = <uint32_t> i
    checker.order.size = count
    sort_by_key_and_call(checker.order.data, count, ops)
    start = 0
    while start < count:
        i = start + 1
        while i < count and ops[checker.order.data[i]].key == ops[checker.order.data[start]].key:
            i += 1
        checker.result.key = ops[checker.order.data[start]].key
        checker.result.keys += 1
        if not integers_in_range(ops, checker.order.data + start, i - start):
            checker.result.operation = checker.order.data[start]
            return BAD_INPUT
        verdict = check_key(checker, ops, checker.order.data + start, i - start)
        if verdict == VIOLATION or verdict == NO_MEMORY:
            return verdict
        if verdict == UNDECIDED and not checker.undecided.push(checker.result.key):
            return NO_MEMORY
        start = i
    return UNDECIDED if checker.undecided.size else LINEARIZABLE


# ---- Python API -------------------------------------------------------------------------------------------------------

ABSENT = word_absent()
NOT_INTEGER = word_not_integer()
UNNAMED = word_unnamed()
INTEGER_BOUND = INTEGER_LIMIT


def check(records, long long max_steps, long long max_bytes):
    """Check a buffer of int64, eight per operation: key, kind, arg1, arg2, out, call, ret, status.

    Returns (verdict, keys, steps, key, operation, state, prefix, undecided). Raises ValueError for a malformed history.
    The GIL is released meanwhile; the caller must not change the buffer.
    """
    cdef Py_buffer view
    cdef Checker checker
    cdef const Operation* ops
    cdef size_t count, i
    cdef int verdict
    if max_steps < 0 or max_bytes < 0 or max_steps > (<long long> 1 << 61):
        raise ValueError("bounds must not be negative or absurdly large")
    checker_init(&checker, max_steps, max_bytes)
    PyObject_GetBuffer(records, &view, PyBUF_SIMPLE)
    try:
        if view.len % sizeof(Operation) or (view.len and <size_t> view.buf % sizeof(int64_t)):
            raise ValueError("not a whole number of aligned records")
        ops = <const Operation*> view.buf
        count = <size_t> view.len // sizeof(Operation)
        with nogil:
            verdict = checker_run(&checker, ops, count)
        if verdict == NO_MEMORY:
            raise MemoryError
        if verdict == BAD_INPUT:
            raise ValueError(f"malformed operation, or integers out of range on its key: record {checker.result.operation}")
        return (
            verdict,
            checker.result.keys,
            checker.result.steps,
            checker.result.key,
            checker.result.operation,
            checker.result.state,
            [checker.prefix.data[i] for i in range(checker.prefix.size)],
            [checker.undecided.data[i] for i in range(checker.undecided.size)],
        )
    finally:
        checker_release(&checker)
        PyBuffer_Release(&view)
