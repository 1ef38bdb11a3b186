"""`GraphDigest`: a 64-bit digest of Python objects, which is the same in every process that holds equal values.

It ignores the order of sets and dicts, hash seeds, and whether equal values are one object or several. It detects accidents,
and does not resist an adversary. `replicated/_digest.py` decides what counts as an object's value.

An object is *cyclic* if it leads to a cycle. Where the walk enters a cycle depends on the order of sets, so the digest of a
parent must not include that of a cyclic child. The walk records an edge instead, and mixes the digests along the edges at
the end.

Members of different releases compare digests. After any change to the result, increase `DIGEST_VERSION` in `_digest.py`.
"""

cimport cython
from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.long cimport PyLong_AsLongLongAndOverflow
from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy
from posix.time cimport CLOCK_MONOTONIC_COARSE, clock_gettime, timespec

from tenure._core.vec cimport Vec

cdef extern from "Python.h":
    Py_ssize_t Py_REFCNT(PyObject*)
    bint Py_EnterRecursiveCall(const char*) except *
    void Py_LeaveRecursiveCall()
    void* PyUnicode_DATA(object)
    Py_ssize_t PyUnicode_GET_LENGTH(object)
    int PyUnicode_KIND(object)

cdef enum:
    OF_NONE = 1
    OF_BOOL, OF_INT, OF_LARGE_INT, OF_FLOAT, OF_NAN, OF_BYTES, OF_STR, OF_LIST, OF_TUPLE, OF_SET, OF_DICT, OF_PAIR, OF_GRAPH
    ACYCLIC = -1
    MIXING_ROUNDS = 4
    # The walk pauses about every half millisecond. A step is the visit of one built-in value.
    STEPS_PER_PAUSE = 16384
    STEPS_PER_INSTANCE = 16
    BYTES_PER_STEP = 64
    # An object that only its parent refers to has this many references during its visit, and cannot be met again.
    UNSHARED_REFERENCES = 2

cdef struct Summary:
    uint64_t digest
    int64_t node                # the object's position in `nodes`, or ACYCLIC

cdef struct GraphEdge:
    int64_t parent
    int64_t child
    uint64_t label

cdef struct Visited:
    uint64_t key                # 0 = the slot is free
    Summary summary
    Summary* unfinished         # the object's summary while the walk is inside it, otherwise null


cdef inline uint64_t mix_words(uint64_t a, uint64_t b) noexcept:
    cdef uint64_t x = (a ^ (a >> 29)) * 0x9FB21C651E98DF25ULL + b + 0x9E3779B97F4A7C15ULL
    x = (x ^ (x >> 32)) * 0xD6E8FEB86659FD93ULL
    x = (x ^ (x >> 32)) * 0xD6E8FEB86659FD93ULL
    return x ^ (x >> 32)


@cython.final
@cython.internal
cdef class VisitedTable:
    """A hash table with open addressing. Adding a key invalidates all pointers into it."""

    cdef Visited* slots
    cdef size_t capacity, size

    def __dealloc__(self):
        free(self.slots)

    cdef inline Visited* find(self, uint64_t key) noexcept:
        """Return the key's slot, or the free slot where it belongs."""
        cdef size_t i = mix_words(0, key) & (self.capacity - 1)
        while self.slots[i].key != 0 and self.slots[i].key != key:
            i = (i + 1) & (self.capacity - 1)
        return &self.slots[i]

    cdef int grow(self) except -1:
        cdef Visited* old = self.slots
        cdef size_t i, old_capacity = self.capacity, capacity = max(<size_t>64, 2 * self.capacity)
        cdef Visited* slots = <Visited*>calloc(capacity, sizeof(Visited))
        if slots == NULL:
            raise MemoryError("cannot allocate memory for a digest")
        self.slots, self.capacity = slots, capacity
        for i in range(old_capacity):
            if old[i].key != 0:
                self.find(old[i].key)[0] = old[i]
        free(old)
        return 0

    cdef inline bint add(self, uint64_t key, Visited** slot) except -1:
        """Point `slot` to the key's slot. Returns whether the key is new."""
        if 2 * self.size >= self.capacity:
            self.grow()
        slot[0] = self.find(key)
        if slot[0].key != 0:
            return False
        slot[0].key = key
        self.size += 1
        return True


@cython.final
@cython.internal
cdef class ClassPlan:
    """How to digest the instances of one class."""

    cdef uint64_t name
    cdef object value_of
    cdef dict defaults          # the digest of each attribute's default, or None if the attribute never counts


@cython.final
cdef class GraphDigest:
    """Computes digests. Not thread-safe."""

    cdef object describe, pause
    cdef dict plans
    cdef list kept              # keeps the addresses in `visited` from being reused
    cdef VisitedTable visited
    cdef Vec[uint64_t] nodes    # the digest of each cyclic object, without its cyclic children
    cdef Vec[GraphEdge] edges
    cdef size_t steps
    cdef timespec tick          # the coarse clock's last reading

    def __cinit__(self, describe, pause):
        """Prepare a walk.

        `describe(cls)` returns a name, a function that returns an instance's value as a container, and the defaults of the
        attributes. An attribute is left out if it has its default, or if its default is `NotImplemented`. `pause` is called
        regularly, and may raise. It must be a Python function, so that other threads can run.
        """
        self.describe, self.pause, self.plans = describe, pause, {}

    def __dealloc__(self):
        self.nodes.release()
        self.edges.release()

    def of(self, value) -> int:
        """Return the digest of `value`. Raises what the functions from `describe` raise."""
        cdef Summary summary
        self.kept, self.visited = [], VisitedTable.__new__(VisitedTable)
        self.nodes.clear()
        self.edges.clear()
        self.visit(value, &summary)
        return summary.digest if summary.node == ACYCLIC else self.mix_cycles(summary.node)

    cdef inline int count_steps(self, size_t steps) except -1:
        self.steps += steps
        if self.steps >= STEPS_PER_PAUSE:
            self.steps = 0
            self.pause()
        return 0

    cdef inline int watch_clock(self) except -1:
        """Call between the user's methods, whose steps can take any time. Pauses at each tick of the coarse clock."""
        cdef timespec now
        clock_gettime(CLOCK_MONOTONIC_COARSE, &now)
        if now.tv_nsec != self.tick.tv_nsec or now.tv_sec != self.tick.tv_sec:
            self.tick = now
            self.count_steps(STEPS_PER_PAUSE)
        return 0

    # ---- cycles

    cdef int make_cyclic(self, Summary* summary) except -1:
        if summary.node == ACYCLIC:
            if not self.nodes.push(0):
                raise MemoryError("cannot allocate memory for a digest")
            summary.node = self.nodes.size - 1
        return 0

    cdef inline int add_child(self, Summary* parent, uint64_t label, Summary child) except -1:
        """Add a child to its parent. The sum does not depend on the order of the children."""
        if child.node == ACYCLIC:
            parent.digest += mix_words(label, child.digest)
            return 0
        self.make_cyclic(parent)
        if not self.edges.push(GraphEdge(parent.node, child.node, label)):
            raise MemoryError("cannot allocate memory for a digest")
        return 0

    cdef uint64_t mix_cycles(self, int64_t root) except? 0:
        cdef VisitedTable distinct = VisitedTable.__new__(VisitedTable)
        cdef Visited* slot
        cdef const uint64_t* before
        cdef const GraphEdge* edge
        cdef uint64_t total = OF_GRAPH
        cdef size_t i
        for _ in range(MIXING_ROUNDS):
            copy = (<const char*>self.nodes.data)[:self.nodes.size * sizeof(uint64_t)]
            before = <const uint64_t*><const char*>copy
            for i in range(self.edges.size):
                edge = &self.edges.data[i]
                self.nodes.data[edge.parent] += mix_words(edge.label, before[edge.child])
                self.count_steps(1)
        for i in range(self.nodes.size):
            # Equal objects count once, since another process may hold a single one in their place.
            if distinct.add(self.nodes.data[i] | 1, &slot):
                total += mix_words(OF_GRAPH, slot.key)
            self.count_steps(1)
        return mix_words(total, self.nodes.data[root])

    # ---- the walk

    cdef uint64_t of_memory(self, uint64_t kind, const char* data, size_t size) except? 0:
        cdef uint64_t digest = mix_words(kind, size), word
        while size >= 8:
            memcpy(&word, data, 8)
            digest, data, size = mix_words(digest, word), data + 8, size - 8
            if size % BYTES_PER_STEP < 8:
                self.count_steps(1)
        word = 0
        memcpy(&word, data, size)
        return mix_words(digest, word)

    cdef uint64_t of_buffer(self, uint64_t kind, value) except? 0:
        cdef Py_buffer view
        PyObject_GetBuffer(value, &view, PyBUF_SIMPLE)
        try:
            return self.of_memory(kind, <const char*>view.buf, view.len)
        finally:
            PyBuffer_Release(&view)

    cdef int visit(self, value, Summary* out) except -1:
        cdef type kind = type(value)
        cdef int overflow, width
        cdef uint64_t bits
        cdef double number
        out.node = ACYCLIC
        self.count_steps(1)
        if kind is str:
            # Python stores a string in the narrowest width that fits, so equal strings have equal memory.
            width = PyUnicode_KIND(value)
            out.digest = self.of_memory(
                OF_STR + 256 * width, <const char*>PyUnicode_DATA(value), PyUnicode_GET_LENGTH(value) * width)
        elif kind is int:
            bits = PyLong_AsLongLongAndOverflow(value, &overflow)
            out.digest = self.of_buffer(OF_LARGE_INT, hex(value).encode()) if overflow else mix_words(OF_INT, bits)
        elif kind is float:
            number = value
            memcpy(&bits, &number, 8)
            # The bits of a NaN depend on the processor.
            out.digest = mix_words(OF_FLOAT, bits) if number == number else mix_words(OF_NAN, 0)
        elif value is None or kind is bool:
            out.digest = mix_words(OF_NONE if value is None else OF_BOOL, value is True)
        elif kind is bytes or kind is bytearray or kind is memoryview:
            out.digest = self.of_buffer(OF_BYTES, value)
        elif Py_REFCNT(<PyObject*>value) <= UNSHARED_REFERENCES:
            self.enter(value, kind, out)
        else:
            self.visit_shared(value, kind, out)
        return 0

    cdef int visit_shared(self, value, type kind, Summary* out) except -1:
        cdef Visited* slot
        if self.visited.add(<size_t><PyObject*>value, &slot):
            slot.unfinished = out
            self.kept.append(value)
            self.enter(value, kind, out)
            slot = self.visited.find(<size_t><PyObject*>value)
            slot.summary = out[0]
            slot.unfinished = NULL
        elif slot.unfinished != NULL:
            self.make_cyclic(slot.unfinished)
            out.node = slot.unfinished.node
        else:
            out[0] = slot.summary
        return 0

    cdef int enter(self, value, type kind, Summary* out) except -1:
        cdef ClassPlan plan
        Py_EnterRecursiveCall(" while computing a digest")
        try:
            if kind is dict or kind is list or kind is tuple or kind is set or kind is frozenset:
                self.visit_items(value, None, out)
            else:
                plan = self.plans.get(kind) or self.new_plan(kind)
                self.count_steps(STEPS_PER_INSTANCE)
                self.watch_clock()
                self.visit_items(plan.value_of(value), plan.defaults, out)
                out.digest += plan.name
        finally:
            Py_LeaveRecursiveCall()
        out.digest = mix_words(0, out.digest)
        if out.node != ACYCLIC:
            self.nodes.data[out.node] = out.digest
        return 0

    cdef ClassPlan new_plan(self, type kind):
        cdef ClassPlan plan = ClassPlan.__new__(ClassPlan)
        cdef GraphDigest apart = GraphDigest(self.describe, self.pause)
        name, plan.value_of, defaults = self.describe(kind)
        self.plans[kind] = plan
        apart.plans = self.plans  # a default may be an instance of this very class
        plan.name = apart.of(name)
        plan.defaults = {key: None if item is NotImplemented else apart.of(item) for key, item in defaults.items()} or None
        return plan

    cdef int visit_items(self, items, dict defaults, Summary* out) except -1:
        """Visit the items of a dict, list or tuple. Any other iterable counts as a set."""
        cdef Summary child
        cdef uint64_t position = 0
        if type(items) is list or type(items) is tuple:
            out.digest = OF_LIST if type(items) is list else OF_TUPLE
            for item in items:
                self.visit(item, &child)
                self.add_child(out, position, child)
                position += 1
        elif isinstance(items, dict):
            self.visit_pairs(<dict>items, defaults, out)
        else:
            out.digest = OF_SET
            for item in items:
                if not isinstance(items, (set, frozenset)):
                    self.watch_clock()
                self.visit(item, &child)
                self.add_child(out, OF_SET, child)
        return 0

    cdef int visit_pairs(self, dict pairs, dict defaults, Summary* out) except -1:
        cdef Summary first, second, pair
        out.digest = OF_DICT
        for key, item in pairs.items():
            default = False if defaults is None else defaults.get(key, False)
            if default is None:
                continue
            self.visit(item, &second)
            if default is not False and second.node == ACYCLIC and second.digest == <uint64_t>default:
                continue
            self.visit(key, &first)
            if first.node == ACYCLIC:
                self.add_child(out, first.digest, second)
            else:
                pair = Summary(OF_PAIR, ACYCLIC)
                self.add_child(&pair, 0, first)
                self.add_child(&pair, 1, second)
                self.nodes.data[pair.node] = pair.digest
                self.add_child(out, OF_PAIR, pair)
        return 0
