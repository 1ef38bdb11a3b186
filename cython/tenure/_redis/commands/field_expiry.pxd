# The limits on the TTLs of hash fields, for use by other families of commands.

from libc.stdint cimport int64_t

cdef inline int64_t max_field_expiry_date() noexcept nogil:
    """Redis keeps a field's expiry in 46 bits of milliseconds, and refuses later ones."""
    return (<int64_t>1 << 46) - 1
