# ACL users and their permissions.
#
# All users of a group are stored as one string in the group's internal database, one line each, in the format of ACL LIST:
#
#     user NAME on|off [nopass|setting] [#PASSWORD ...] [~KEYS ...] [&CHANNELS ...] RULE ...
#     RULE    +@all, -@all, and then + or - before a command, command|first argument, or @category
#
# Passwords are stored as SHA-256 hashes. `setting` means that the password comes from the member's setting; `default` has it
# until it is given a password or `nopass`. The last rule that matches a command decides. If `default` has no line, it may do
# everything.

from libc.stdint cimport int32_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport Command
from tenure._store.tree.compiled cimport Key, Root

cdef enum:
    PASSWORD_HASH_CHARS = 64
    REFUSAL_BYTES = 256

cdef struct UserRule:
    bint is_allow
    int32_t category            # -1 if the rule names a command, not a category
    const Command* command      # null for all commands
    Key first_argument          # the first argument that the rule requires; empty for any
    bint is_unknown             # unknown to this build, so it matches nothing

cdef struct User:
    Vec[char] line                 # the fields below point into it
    Key name
    bint enabled
    bint without_password
    bint uses_configured_password  # for `default`: the password comes from the member's setting
    bint unrestricted              # the user may do everything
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

# Returns the lines of all users. Sets `version` to the version of their last change, or to 0 if none are stored.
cdef Key read_user_lines(const char* base, const Root* root, uint64_t* version) noexcept nogil
# Takes the next line from `text`. Returns False at the end.
cdef bint next_line(Key* text, Key* line) noexcept nogil
cdef bint next_word(Key* line, Key* word) noexcept nogil
cdef Key parse_user_name(Key line) noexcept nogil
# Returns the user's line, or an empty key if there is no such user.
cdef Key find_user_line(Key text, Key name) noexcept nogil
# Whether the line's user may do everything. It allocates nothing, unlike `user_read`.
cdef bint line_is_unrestricted(Key line) noexcept nogil

# Parses a line into `user`, which must be zeroed or previously read. Returns False if memory runs out; `user` must still be
# released then.
cdef bint user_read(User* user, Key line) noexcept nogil
cdef void user_release(User* user) noexcept nogil
# Compares passwords in constant time.
cdef bint user_has_password(const User* user, Key password) noexcept nogil
# Whether the user may subscribe to a channel, or to a pattern.
cdef bint user_may_subscribe(const User* user, Key name, bint is_pattern) noexcept nogil
# Writes the zero-terminated error for a refused client. `into` must hold REFUSAL_BYTES.
cdef void format_refusal(Refusal why, const Command* command, char* into) noexcept nogil
# Whether the user may run this command, whose argument count is valid. `at` receives the position of the refused argument.
cdef Refusal check_permission(
    const User* user, const Command* command, const Key* arguments, uint32_t count, uint32_t* at) noexcept nogil
