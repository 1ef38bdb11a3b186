"""`SettingsReads`: reads a field of a settings object in one compiled call. Thread-safe.

In the common case a task of this process keeps the instance current, and the field is a scalar. Everything else goes to the
functions of `_services/settings/proxy.py`, which also handle the common case in installations without compiled modules.

A read borrows the instance to avoid writing to a shared reference count; see `spare_references.hpp`.
"""

cimport cython
from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.object cimport PyObject, PyObject_GetAttr
from cpython.ref cimport Py_XDECREF
from libcpp.atomic cimport atomic, memory_order_acquire, memory_order_release

from tenure._store.reads.spare_references cimport (
    Loan, SpareReferences, defer_reference_count, loan_begin, loan_end, loan_fill, spares_drop, spares_free,
)

ctypedef const char* Address


cdef class SettingsCell:
    """The compiled base class of `LiveSettings`.

    The cell has the newest settings instance, and a flag, `mark`. The flag is true only in the process whose background
    task keeps that instance current.
    """
    cdef object instance
    cdef SpareReferences spares     # per-thread references to `instance`
    cdef object mark
    # The address of the flag byte in `mark`, which the kernel zeroes in a forked child. Null unless `mark` is a
    # memoryview.
    cdef atomic[Address] page
    # Every memoryview that was ever set as `mark`. They stay mapped, since a reader may have loaded an earlier `page`.
    cdef dict pages

    def __cinit__(self):
        self.pages = {}

    def __dealloc__(self):
        spares_free(&self.spares)

    @property
    def current(self):
        with cython.critical_section(self):
            return self.instance

    @current.setter
    def current(self, instance):
        with cython.critical_section(self):
            # Swap, so that the local variable keeps the former instance alive, and it is not freed under the lock.
            self.instance, instance = instance, self.instance
        spares_drop(&self.spares)

    @property
    def here(self):
        with cython.critical_section(self):
            return self.mark

    @here.setter
    def here(self, mark):
        cdef Py_buffer buffer
        cdef Address page = NULL
        if type(mark) is memoryview:
            self.pages[id(mark)] = mark
            PyObject_GetBuffer(mark, &buffer, PyBUF_SIMPLE)
            page = <Address>buffer.buf
            PyBuffer_Release(&buffer)
        with cython.critical_section(self):
            self.mark = mark
            # release: pairs with `is_updated_by_this_process`, whose caller then sees the instance that this process has stored
            self.page.store(page, memory_order_release)


cdef inline bint is_updated_by_this_process(SettingsCell cell) noexcept:
    cdef Address page = cell.page.load(memory_order_acquire)        # acquire: pairs with the setter of `here`
    return page != NULL and page[0] != 0


cdef inline bint is_scalar(object value) noexcept:
    return value is True or value is False or type(value) is int or type(value) is str or type(value) is float or value is None


cdef class SettingsReads:
    """The base class of the object that `store.settings` returns.

    It has no Python attributes, since one could hide a settings field of the same name.
    """
    cdef SettingsCell cell          # holds the current settings instance; set once, by `read_from`
    cdef object read
    cdef object for_reader

    def __init__(self, read, for_reader):
        """Keep the two Python functions that reads fall back on.

        `read(self, name)` reads a field when the compiled path cannot. `for_reader(instance, name, value)` copies a
        field's value if it is mutable.
        """
        self.read = read
        self.for_reader = for_reader
        defer_reference_count(<PyObject*>self)

    def __getattribute__(self, name):
        cdef PyObject* cell = <PyObject*>self.cell
        cdef Loan loan
        if cell == <PyObject*>None or not is_updated_by_this_process(<SettingsCell>cell):
            return self.read(self, name)
        if not loan_begin(&loan, &(<SettingsCell>cell).spares):
            with cython.critical_section(<SettingsCell>cell):
                loan_fill(&loan, <PyObject*>(<SettingsCell>cell).instance)
        cdef PyObject* instance = loan.object
        try:
            value = PyObject_GetAttr(<object>instance, name)
            return value if is_scalar(value) else self.for_reader(<object>instance, name, value)
        finally:
            # `loan_end` puts the reference back into the thread's slot if that slot still holds the stack address of
            # `loan`. But a property may switch to another greenlet, whose `loan` can have the same address, so
            # `loan_end` could mistake that reader's loan for this one. If the instance was replaced meanwhile, drop the
            # reference instead, so that the old instance cannot get back into the slot.
            if instance == <PyObject*>(<SettingsCell>cell).instance:
                loan_end(&loan)
            else:
                Py_XDECREF(instance)


def read_from(SettingsReads proxy not None, SettingsCell cell not None) -> None:
    """Let a settings object read this cell directly. Only the first call has an effect."""
    with cython.critical_section(proxy):
        if proxy.cell is None:
            proxy.cell = cell
