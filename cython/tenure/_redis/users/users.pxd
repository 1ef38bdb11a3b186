"""ACL users and their permissions.

All users of a group are one text in the group's own database. Each has a line, in the form that ACL LIST shows:

    user NAME on|off [nopass|setting] [#PASSWORD ...] [~KEYS ...] [&CHANNELS ...] RULE ...
    RULE    +@all, -@all, and then + or - before a command, command|first argument, or @category

with passwords as SHA-256; `setting` is what `default` has until it is given a password, or none. Of the rules about a command
the last one counts. `default` needs no line: then it may do everything.
"""

from libc.stdint cimport int32_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Command
from tenure._store.tree.node cimport Key, Root

cdef enum:
    PASSWORD_LETTERS = 64
    REFUSAL_BYTES = 256

cdef struct UserRule:
    bint allows
    int32_t category            # -1: `command` says which
    const Command* command      # null: all
    Key word                    # its first argument; none: whatever that is
    bint is_unknown             # unknown to this build, so it matches nothing

cdef struct User:
    Vec[char] line              # the fields below point into it
    Key name
    bint on
    bint without_password
    bint by_setting             # for `default`: the password comes from the member's setting
    bint free                   # it may do everything
    bint all_keys
    bint all_channels
    Vec[Key] passwords
    Vec[Key] keys
    Vec[Key] channels
    Vec[UserRule] rules

cdef enum Refusal:
    ALLOWED = 0
    REFUSED_COMMAND
    REFUSED_KEY
    REFUSED_CHANNEL
    REFUSED_PATTERN             # a SORT pattern could read any key

# The text. `version`: of its last change; 0: there is none.
cdef Key users_in(const char* base, const Root* root, uint64_t* version) noexcept nogil
# The next line. False: there is no more.
cdef bint next_line(Key* text, Key* line) noexcept nogil
cdef bint next_word(Key* line, Key* word) noexcept nogil
cdef Key name_in(Key line) noexcept nogil
# The line of a user; none: there is no such user.
cdef Key line_of(Key text, Key name) noexcept nogil

# `user` must be zeroed or previously read. False without memory; it must still be released.
cdef bint user_read(User* user, Key line) noexcept nogil
cdef void user_release(User* user) noexcept nogil
# Compares passwords in constant time.
cdef bint user_has_password(const User* user, Key password) noexcept nogil
# Whether the user may subscribe to a channel, or to a pattern.
cdef bint user_may_hear(const User* user, Key name, bint is_pattern) noexcept nogil
# Writes the zero-terminated error for a refused client. `into` has REFUSAL_BYTES.
cdef void tell_refusal(Refusal why, const Command* command, char* into) noexcept nogil
# Whether the user may run this command, whose argument count is valid. `at`: the refused argument.
cdef Refusal user_may(
    const User* user, const Command* command, const Key* arguments, uint32_t count, uint32_t* at) noexcept nogil
