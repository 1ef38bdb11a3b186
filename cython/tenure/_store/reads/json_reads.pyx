"""`JsonReads`: `store.json.get` as one compiled call. Thread-safe.

Applications read flags and counters on every request, and a JSON parser costs more than the read. So `true`, `false`
and short numbers are recognised here. This shortcut accepts only valid JSON, and returns what `json.loads` would.
"""

from libc.stdint cimport int64_t

from tenure._core.literals cimport equals_literal


cdef enum:
    # The maximum number of digits that `parse_json_number` parses. Up to this many, the digits as an integer and the power
    # of ten that scales them are both exact as doubles. One division then gives the correctly rounded result.
    MAX_DIGITS = 15


cdef object parse_json_number(const char* text, Py_ssize_t size):
    """Parse a short decimal number: an optional minus, digits and at most one point. Returns UNDECIDED for other text."""
    cdef bint is_negative = text[0] == b"-"
    cdef Py_ssize_t at, point = 0, first = is_negative
    cdef int64_t digits = 0, scale = 1
    if not 0 < size - first <= MAX_DIGITS or (text[first] == b"0" and size > first + 1 and text[first + 1] != b"."):
        return UNDECIDED
    for at in range(first, size):
        if b"0" <= text[at] <= b"9":
            digits = 10 * digits + (text[at] - 48)
            scale *= 10 if point else 1
        elif text[at] == b"." and point == 0 and first < at < size - 1:
            point = at
        else:
            return UNDECIDED
    if point:
        return (-<double>digits if is_negative else <double>digits) / <double>scale
    return -digits if is_negative else digits


cdef object parse_json_scalar(bytes value):
    cdef const char* text = value       # bytes end with a NUL, so `text[0]` is valid even for an empty value
    cdef Py_ssize_t size = len(value)
    if equals_literal(text, size, b"true"):
        return True
    if equals_literal(text, size, b"false"):
        return False
    return parse_json_number(text, size)


cdef class JsonReads:
    """The compiled base class of the `store.json` object. It provides `get`.

    The subclass's `_decode(key, value)` parses every value that is not `true`, `false` or a short number. A store makes a new
    object for each `store.json`, to avoid a reference cycle, so the subclass should have no `__init__` in Python.
    """
    cdef readonly object _raw

    def __init__(self, raw):
        self._raw = raw

    def get(self, key, default=None, *, max_age=None, timeout=None):
        """Return the value of `key`, decoded from JSON, or `default` if the key does not exist.

        Each call returns a new object, so changing that object stores nothing.

        Args:
            key: text or bytes.
            default: the value to return if the key does not exist.
            max_age: allow a result up to this many seconds old, so that it can come from local memory. By default, the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            InvalidArgument: the stored value is not JSON.
            Timeout: no answer arrived in time, for example because the group has no leader.
            TenureError: any other failure, such as `Closed`. All are in `tenure.errors`.
        """
        value = self._raw._get_now(key, timeout, max_age)
        if value is UNDECIDED:
            value = self._raw.get(key, max_age=max_age, timeout=timeout)
        if value is None:
            return default
        found = parse_json_scalar(value)
        return self._decode(key, value) if found is UNDECIDED else found
