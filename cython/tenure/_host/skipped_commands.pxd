"""What becomes of a command over which a state machine written in Python raised an exception. The loop's thread."""

from libc.stdint cimport int64_t, uint64_t

from tenure._host.member_state cimport Member

# The machine raised at `index`; 0: at one of several commands, and applies them one by one next time.
cdef void skipping_raised(Member* m, uint64_t index, int64_t now_ns) noexcept nogil
# Every pass, before anything is handed out: brings what is open closer to a verdict. `more`: the core was told something, and
# has an answer. OK, or the code that the member must fail with.
cdef int skipping_step(Member* m, int64_t now_ns, int64_t monotonic_ns, bint* more) noexcept nogil
