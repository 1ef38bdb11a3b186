"""`LeaseReads`: reads of keys by the lease, each as one compiled call. Any thread.

Most reads find a valid lease, a key whose life no clock disputes, and arguments of the usual types. Those are answered here.
Everything else goes the general way, which a subclass has in Python; both give the same answers and raise the same errors.

Each call takes a fence of its own and only then pins a state:

    lease word -> clock -> comparison -> applied index (acquire) -> state

The machine publishes a state before its applied index, so the state is at least as new as that index, which covers whatever
anybody was told before the call began. Nothing is checked after the lookup, and nothing has to be: the instant of the
comparison lies within the call, and at that instant the answer was true. So a thread may stand still between any two steps.
"""

from libc.stdint cimport UINT32_MAX, int32_t, uint32_t

from cpython.unicode cimport PyUnicode_AsUTF8AndSize

from tenure._core.closable_fence cimport ClosableFence, covers
from tenure._store.machine cimport KeyValueMachine
from tenure._store.node cimport Key, Root
from tenure._store.reading cimport read_string, read_ttl
from tenure._store.versions cimport versions_unpin

from tenure._store.reading import UNDECIDED


cdef bint reads_key(object key, Key* name) except -1:
    """Points into `key`. False: it is of another type, or wrong, which the general way says."""
    cdef Py_ssize_t size = 0
    if type(key) is bytes:
        name.bytes = <bytes>key
        size = len(<bytes>key)
    elif type(key) is str:
        try:
            name.bytes = PyUnicode_AsUTF8AndSize(key, &size)
        except UnicodeEncodeError:
            return False
    else:
        return False
    name.size = <uint32_t>size
    return size <= <Py_ssize_t>UINT32_MAX


cdef bint is_usual(object timeout) noexcept:
    """A lease makes nobody wait, so it need only be what the general way would take."""
    return timeout is None or type(timeout) is float or type(timeout) is int


cdef class LeaseReads:
    """The base of `tenure.coordinator.KeyValue`, which has the general way.

    What ends in `_now` gives UNDECIDED where only the general way knows: no lease covers this instant, clocks dispute whether a
    key has ended, or an argument is of an unusual type or wrong.
    """
    cdef ClosableFence fence        # None: everything goes the general way
    cdef KeyValueMachine machine

    def __init__(self, ClosableFence fence, machine):
        """Without a `fence`, what `machine` is does not matter."""
        if fence is not None:
            self.machine = <KeyValueMachine?>machine
            self.fence = fence

    cdef bint is_covered(self, timeout) noexcept:
        return self.fence is not None and is_usual(timeout) and covers(self.fence)

    cdef object look_now(self, key, timeout):
        cdef int32_t slot
        cdef Key name
        cdef const Root* root
        if not reads_key(key, &name) or not self.is_covered(timeout):
            return UNDECIDED
        root = self.machine.pin(&slot, 0)
        try:
            return read_string(self.machine.store, root, 0, name, False)
        finally:
            versions_unpin(self.machine.store.versions, slot)

    def get(self, key, *, timeout=None):
        """The value of `key`, None without one."""
        value = self.look_now(key, timeout)
        return self._get_generally(key, timeout) if value is UNDECIDED else value

    def _get_now(self, key, timeout):
        """What `get` returns."""
        return self.look_now(key, timeout)

    def _get_many_now(self, keys, timeout):
        """The values of several keys at one instant."""
        cdef int32_t slot
        cdef Key name
        cdef const Root* root
        cdef list wanted, found = []
        if type(keys) is not list and type(keys) is not tuple:
            return UNDECIDED
        wanted = list(keys)             # which nobody else changes
        for key in wanted:
            if not reads_key(key, &name):
                return UNDECIDED
        if not self.is_covered(timeout):
            return UNDECIDED
        root = self.machine.pin(&slot, 0)
        try:
            for key in wanted:
                reads_key(key, &name)
                value = read_string(self.machine.store, root, 0, name, False)
                if value is UNDECIDED:
                    return UNDECIDED
                found.append(value)
            return found
        finally:
            versions_unpin(self.machine.store.versions, slot)

    def _left_ms_now(self, key, timeout):
        """What is left of a key's TTL in milliseconds, -1 when it has none, None without the key."""
        cdef int32_t slot
        cdef Key name
        cdef const Root* root
        if not reads_key(key, &name) or not self.is_covered(timeout):
            return UNDECIDED
        root = self.machine.pin(&slot, 0)
        try:
            return read_ttl(self.machine.store, root, 0, name, False)
        finally:
            versions_unpin(self.machine.store.versions, slot)
