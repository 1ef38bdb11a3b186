"""The bounded multi-producer, single-consumer queue: a ring of cells, each with a sequence number, its `turn`.

A producer reserves a position by moving `tail` with one compare-and-swap, writes the item into the position's cell, and hands
the cell over by advancing its turn. The consumer takes cells in order while their turn says filled, and returns each to
the producers of the next lap. A producer that stops between reservation and hand-over delays those behind it, but corrupts
nothing; the queue never allocates, and never waits. A push to a full queue fails at once: backpressure is the caller's
decision.

Order: items of one producer come out in the order of their pushes; a push that returned before another began comes first.
"""

from libcpp.atomic cimport memory_order_acquire, memory_order_relaxed, memory_order_release


cdef PushResult queue_push(Queue* queue, void* item) noexcept nogil:
    cdef QueueCell* cell
    cdef uint64_t turn
    # relaxed: the compare-and-swap verifies this guess, and the cell's `turn` orders the accesses to the item
    cdef uint64_t position = queue.tail.load(memory_order_relaxed)
    while True:
        if position & QUEUE_CLOSED_BIT:
            return PUSH_CLOSED
        cell = &queue.cells[position & queue.mask]
        # acquire: pairs with the store in `queue_pop_batch`, so the consumer has read the old item before it is overwritten
        turn = cell.turn.load(memory_order_acquire)
        if turn == position:
            # relaxed: reserving a position publishes nothing
            if queue.tail.compare_exchange_weak(position, position + 1, memory_order_relaxed):
                cell.item = item
                # release: pairs with the load in `queue_pop_batch`, so the consumer sees the item and what it points to
                cell.turn.store(position + 1, memory_order_release)
                return PUSHED
        elif <int64_t> (turn - position) < 0:
            return PUSH_FULL
        else:
            # relaxed: another producer took this position, so reload `tail`; the compare-and-swap verifies the value
            position = queue.tail.load(memory_order_relaxed)


cdef size_t queue_pop_batch(Queue* queue, void** items, size_t limit) noexcept nogil:
    cdef size_t count = 0
    cdef QueueCell* cell
    # relaxed: only this thread writes head
    cdef uint64_t position = queue.head.load(memory_order_relaxed)
    if queue.cells == NULL:
        return 0
    while count < limit:
        cell = &queue.cells[position & queue.mask]
        # acquire: pairs with the store of `turn` in `queue_push`, so the item is visible
        if cell.turn.load(memory_order_acquire) != position + 1:
            break
        items[count] = cell.item
        # release: pairs with the load in `queue_push`, so the item is read before a producer overwrites it
        cell.turn.store(position + queue.mask + 1, memory_order_release)
        position += 1
        count += 1
    # relaxed: other threads read `head` only for statistics
    queue.head.store(position, memory_order_relaxed)
    return count


cdef void queue_close(Queue* queue) noexcept nogil:
    # relaxed: a push reserves its position by a compare-and-swap on `tail` too, so each push either comes before the
    # close or sees the bit and is refused
    queue.tail.fetch_or(QUEUE_CLOSED_BIT, memory_order_relaxed)


cdef bint queue_drained(Queue* queue) noexcept nogil:
    # relaxed: `tail` never moves after the close. `tail` includes unfinished pushes, so `head` reaches it only once
    # their items have been popped too.
    cdef uint64_t tail = queue.tail.load(memory_order_relaxed)
    return tail == (queue.head.load(memory_order_relaxed) | QUEUE_CLOSED_BIT)


cdef size_t queue_capacity(Queue* queue) noexcept nogil:
    return <size_t> (queue.mask + 1)
