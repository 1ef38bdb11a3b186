"""`GraphCopier`: copies built-in containers and simple objects as a round trip through pickle would, but much faster.

An object that is reached twice is copied once, and one that is immutable all the way down is not copied at all. If the walk
meets an object that it cannot copy, it leaves the whole value to a function that uses pickle. `replicated/_copy_plans.py`
decides how each class is treated.
"""

import builtins

cimport cython
from cpython.dict cimport PyDict_Copy, PyDict_Items
from cpython.object cimport PyObject, PyObject_GenericSetAttr

cdef extern from "Python.h":
    Py_ssize_t reference_count "Py_REFCNT"(PyObject*)
    object PyObject_GenericGetDict(object, void*)
    int PyObject_GenericSetDict(object, object, void*) except -1

cdef enum:
    MAX_COPY_DEPTH = 64
    MAX_COPY_PLANS = 1024       # a reader may define a class in each call
    MAX_REMEMBERED = 32
    MIN_REMEMBERED_ITEMS = 64

cdef enum ItemsOutcome:
    ITEMS_KEPT, ITEMS_REPLACED, ITEMS_NOT_COPIED

cdef object NOT_COPIED = object()
cdef object new_object = object.__new__, new_tuple = tuple.__new__, iterate_tuple = tuple.__iter__
cdef object FROZEN_DICT = builtins.frozendict


cdef inline bint is_atom(object value) noexcept:
    return type(value) is str or type(value) is int or type(value) is float or type(value) is bool or value is None


@cython.final
cdef class CopyPlan:
    """How to copy the instances of one class. With the defaults, they are left to pickle."""

    cdef bint is_shared, is_frozen, is_plain, has_dict
    cdef tuple slots

    def __cinit__(self, *, bint is_shared=False, bint is_frozen=False, bint is_plain=False,
                  bint has_dict=False, tuple slots=()):
        """Describe a class.

        Args:
            is_shared: instances are never copied.
            is_frozen: an instance is not copied unless one of its attributes or items is.
            is_plain: a new instance with the same attributes or items is a copy.
            has_dict, slots: where an instance has its attributes. A tuple must have none.
        """
        self.is_shared, self.is_frozen, self.is_plain = is_shared, is_frozen, is_plain
        self.has_dict, self.slots = has_dict, slots


cdef CopyPlan PLAN_OF_TUPLES = CopyPlan(is_frozen=True, is_plain=True)


@cython.final
cdef class GraphCopier:
    """Thread-safe, provided that nothing changes the value during the copy."""

    cdef object plan_of, otherwise
    cdef frozenset shared_ids
    # Threads share these dicts. Without a GIL, it is not safe to rebind them, or to use `get`, which borrows its result.
    cdef dict plans
    cdef dict remembered        # large immutable values by address, oldest first

    def __cinit__(self, plan_of, frozenset shared_ids not None, otherwise):
        """`plan_of` returns the `CopyPlan` of a class. Inside a value, objects whose `id` is in `shared_ids` are not copied."""
        self.plan_of, self.shared_ids, self.otherwise = plan_of, shared_ids, otherwise
        self.plans, self.remembered = {}, {}

    def copy(self, value):
        """Return a copy of `value`, or else `otherwise(value)`."""
        cdef size_t items = 0
        copy = self.visit(value, {}, 0, &items)
        return self.otherwise(value) if copy is NOT_COPIED else copy

    cdef CopyPlan plan(self, kind):
        try:
            return self.plans[kind]
        except KeyError:
            if len(self.plans) >= MAX_COPY_PLANS:
                self.plans.clear()
        plan = self.plans[kind] = self.plan_of(kind)
        return plan

    cdef object visit(self, value, dict copies, int depth, size_t* items):
        """Return the copy of `value`. `copies` has the earlier ones by address, and `items` counts the work."""
        cdef object kind = type(value)
        cdef CopyPlan plan = None
        if kind is tuple:
            plan = PLAN_OF_TUPLES
        elif not (kind is list or kind is dict or kind is set or kind is frozenset or kind is FROZEN_DICT):
            plan = self.plan(kind)
            if plan.is_shared:
                return value
        cdef object address = <size_t><PyObject*>value
        if (copy := copies.get(address)) is not None:
            return copy
        if depth == MAX_COPY_DEPTH:
            return NOT_COPIED
        if kind is list:
            copies[address] = copy = (<list>value)[:]
            return NOT_COPIED if self.replace_items(copy, copies, depth, items) == ITEMS_NOT_COPIED else copy
        if kind is dict:
            copies[address] = copy = PyDict_Copy(value)
            return NOT_COPIED if self.replace_values(copy, copies, depth, items) == ITEMS_NOT_COPIED else copy
        if kind is set:
            return copies.setdefault(address, set(value)) if self.keeps_all(value, copies, depth, items) else NOT_COPIED
        if plan is not None and address in self.shared_ids:
            return value if depth else NOT_COPIED
        if plan is None or plan.is_frozen:
            return self.visit_frozen(value, plan, address, copies, depth, items)
        if not plan.is_plain:
            return NOT_COPIED
        copies[address] = copy = new_object(kind)
        attributes = attributes_of(value, plan)
        if self.replace_values(attributes, copies, depth, items) == ITEMS_NOT_COPIED:
            return NOT_COPIED
        return with_attributes(copy, plan, attributes)

    cdef object visit_frozen(self, value, CopyPlan plan, address, dict copies, int depth, size_t* items):
        cdef size_t items_before = items[0]
        if address in self.remembered:
            return value
        copy = self.rebuild(value, plan, copies, depth, items)
        if copy is value and items[0] - items_before >= MIN_REMEMBERED_ITEMS:
            self.remember(address, value)
        # If the value is part of a cycle, the visit of its parts has copied it already.
        return copy if copy is NOT_COPIED else copies.setdefault(address, copy)

    cdef object rebuild(self, value, CopyPlan plan, dict copies, int depth, size_t* items):
        """Return a frozen value itself if none of its parts needs a copy, and otherwise a new one with the copies."""
        cdef object kind = type(value)
        cdef ItemsOutcome outcome
        if kind is frozenset:
            return value if self.keeps_all(value, copies, depth, items) else NOT_COPIED
        if isinstance(value, tuple):
            outcome = self.replace_items(parts := list(iterate_tuple(value)), copies, depth, items)
        else:
            parts = dict(value) if plan is None else attributes_of(value, plan)
            outcome = self.replace_values(parts, copies, depth, items)
        if outcome == ITEMS_KEPT:
            return value
        if outcome == ITEMS_NOT_COPIED or not (plan is None or plan.is_plain):
            return NOT_COPIED
        if isinstance(value, tuple):
            return new_tuple(kind, parts)
        return kind(parts) if plan is None else with_attributes(new_object(kind), plan, parts)

    cdef int remember(self, address, value) except -1:
        """Remember an immutable value, and release those that the state no longer has."""
        cdef list pairs = PyDict_Items(self.remembered)
        cdef Py_ssize_t newer = len(pairs)
        for pair in pairs:
            newer -= 1
            # The dict has one reference, and `pair` the other.
            if newer >= MAX_REMEMBERED - 1 or reference_count(<PyObject*>(<tuple>pair)[1]) <= 2:
                self.remembered.pop(pair[0], None)
        self.remembered[address] = value
        return 0

    cdef bint keeps_all(self, members, dict copies, int depth, size_t* items) except -1:
        """Whether no member of a set needs a copy. A copy's hash may depend on attributes that are not set yet."""
        items[0] += len(members)
        for member in members:
            if not (is_atom(member) or self.visit(member, copies, depth + 1, items) is member):
                return False
        return True

    cdef ItemsOutcome replace_items(self, list parts, dict copies, int depth, size_t* items) except *:
        cdef ItemsOutcome outcome = ITEMS_KEPT
        cdef Py_ssize_t i
        items[0] += len(parts)
        for i in range(len(parts)):
            part = parts[i]
            if not is_atom(part) and (copy := self.visit(part, copies, depth + 1, items)) is not part:
                if copy is NOT_COPIED:
                    return ITEMS_NOT_COPIED
                parts[i], outcome = copy, ITEMS_REPLACED
        return outcome

    cdef ItemsOutcome replace_values(self, dict pairs, dict copies, int depth, size_t* items) except *:
        cdef ItemsOutcome outcome = ITEMS_KEPT
        items[0] += len(pairs)
        for key, part in pairs.items():
            if not (is_atom(key) or self.visit(key, copies, depth + 1, items) is key):
                return ITEMS_NOT_COPIED
            if not is_atom(part) and (copy := self.visit(part, copies, depth + 1, items)) is not part:
                if copy is NOT_COPIED:
                    return ITEMS_NOT_COPIED
                pairs[key], outcome = copy, ITEMS_REPLACED
        return outcome


cdef dict attributes_of(value, CopyPlan plan):
    cdef dict attributes = PyDict_Copy(PyObject_GenericGetDict(value, NULL)) if plan.has_dict else {}
    for name in plan.slots:
        if (attribute := getattr(value, name, NOT_COPIED)) is not NOT_COPIED:
            attributes[name] = attribute
    return attributes


cdef object with_attributes(instance, CopyPlan plan, dict attributes):
    for name in plan.slots:
        if name in attributes:
            PyObject_GenericSetAttr(instance, name, attributes.pop(name))
    if plan.has_dict:
        PyObject_GenericSetDict(instance, attributes, NULL)
    return instance
