# Replies and errors of connection commands. Each returns False if out of memory.

from libc.stdint cimport int64_t

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Key

cdef bint put_error_reply(Vec[char]* out, const char* text) noexcept nogil  # `text` begins with the error code: "ERR ..."
cdef bint put_bulk_text(Vec[char]* out, const char* text) noexcept nogil
cdef bint put_arity_error(Vec[char]* out, const char* name, const char* subcommand, size_t subcommand_size) noexcept nogil
cdef bint reply_unknown_subcommand(Vec[char]* out, const char* command, const Key* subcommand) noexcept nogil
cdef bint is_keyword(const Key* argument, const char* word) noexcept nogil     # ignores case; `word` is in lower case

# These build up the text of a single reply.
cdef bint put_text(Vec[char]* out, const char* text) noexcept nogil
cdef bint put_decimal(Vec[char]* out, int64_t value) noexcept nogil
cdef bint put_field(Vec[char]* out, const char* name, int64_t value) noexcept nogil        # a line of INFO

cdef Key text_key(const char* text) noexcept nogil      # without the terminating zero
# Returns the end of the reply that starts at `at`, including nested replies; at most `end`.
cdef const char* reply_end(const char* at, const char* end) noexcept nogil
cdef const char* line_end(const char* at, const char* end) noexcept nogil       # where the line at `at` ends
# Call this after appending a push message. If `whole` is False, the message is missing or incomplete, and the connection is
# closed. The client could not otherwise notice that it missed a message. A provisional client's output is held from now on
# (sign_ins.pxd).
cdef void finish_push(ClientSide* s, Client* c, bint whole) noexcept nogil

cdef inline bint is_keeping_up(const Client* c) noexcept nogil:
    """Whether the client reads fast enough to be sent another message."""
    return c.output.size - c.output_head <= MAX_UNREAD_BYTES
