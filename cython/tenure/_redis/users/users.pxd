"""ACL users and their permissions.

All users of a group are one text in the group's own database. Each has a line, in the form in which ACL LIST tells it:

    user NAME on|off [nopass|setting] [#PASSWORD ...] [~KEYS ...] [&CHANNELS ...] RULE ...
    RULE    +@all, -@all, and then + or - before a command, command|first argument, or @category

with passwords as SHA-256; `setting` is what `default` has until it is given a password, or none. Of the rules about a command
the last one counts. `default` needs no line: then it may do everything.
"""

from libc.stdint cimport int32_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Command
from tenure._store.node cimport Key, Root

cdef enum:
    PASSWORD_LETTERS = 64
    REFUSAL_BYTES = 256

cdef struct UserRule:
    bint allows
    int32_t category            # -1: `command` says which
    const Command* command      # null: all
    Key word                    # its first argument; none: whatever that is
    bint is_unknown             # to this build: it is about nothing here

cdef struct User:
    Vec[char] line              # what follows lies in it
    Key name
    bint on
    bint without_password
    bint by_setting             # of `default`: the members' own setting says what it has to show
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

# `user` is zeroed, or read again. False without memory; it is to be released all the same.
cdef bint user_read(User* user, Key line) noexcept nogil
cdef void user_release(User* user) noexcept nogil
# In a time that does not depend on where passwords differ.
cdef bint user_has_password(const User* user, Key password) noexcept nogil
# Whether it may hear a channel, or all that fit a pattern.
cdef bint user_may_hear(const User* user, Key name, bint is_pattern) noexcept nogil
# Writes the zero-terminated error for a refused client. `into` has REFUSAL_BYTES.
cdef void tell_refusal(Refusal why, const Command* command, char* into) noexcept nogil
# Whether it may do this, whose arguments are as many as the command needs. `at`: which argument was refused.
cdef Refusal user_may(
    const User* user, const Command* command, const Key* arguments, uint32_t count, uint32_t* at) noexcept nogil
