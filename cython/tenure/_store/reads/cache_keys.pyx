"""`SimpleKeys`: derives the key of a cached function's call, if its arguments are simple. Thread-safe.

A process remembers the keys of only so many calls. For the others, deriving the key in Python would cost more than the rest
of a cache hit. The rules are in `_services/caching/keys.py`, which supplies the form of each argument.
"""

cimport cython
from cpython.unicode cimport PyUnicode_AsUTF8


@cython.final
cdef class SimpleKeys:
    """Derives the keys of one function.

    Args:
        prefix, hash_characters: a key is the prefix, followed by this many digits of the hash.
        forms: for each type that can be simple, a function that returns a value's form, or None if it is not simple.
        full_count: the number of positional arguments that need no binding, or -1.
        bind: returns the parameters' values for any other call, or None if the call is not simple.
    """

    cdef bytes prefix
    cdef dict forms
    cdef Py_ssize_t hash_characters, full_count
    cdef object bind, sha256

    def __init__(self, bytes prefix not None, size_t hash_characters, dict forms not None, Py_ssize_t full_count, bind):
        import hashlib      # only programs with cached functions need OpenSSL's hashes

        self.prefix = prefix
        self.hash_characters = hash_characters
        self.forms = forms
        self.full_count = full_count
        self.bind = bind
        self.sha256 = hashlib.sha256    # it uses the processor's SHA instructions, unlike `_core/sha256.pyx`

    def of(self, tuple args not None, dict kwargs not None):
        """Return the call's key, or None if the call is not simple."""
        cdef list forms = []
        values = self.bind(args, kwargs) if kwargs or len(args) != self.full_count else args
        if values is None:
            return None
        for value in values:
            if (form_of := self.forms.get(type(value))) is None or (form := form_of(value)) is None:
                return None
            forms.append(form)
        cdef str digits = self.sha256(",".join(forms).encode()).hexdigest()
        return self.prefix + PyUnicode_AsUTF8(digits)[:min(self.hash_characters, len(digits))]
