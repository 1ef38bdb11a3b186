# Glob patterns: `*`, `?`, `[a-z]`, `[^a-z]`, and `\` to escape the next character.

from tenure._store.tree.compiled cimport Key

cdef bint pattern_matches(Key pattern, Key text) noexcept nogil
# The literal prefix of the pattern, with which every matching string begins.
cdef Key pattern_prefix(Key pattern) noexcept nogil
# The error for a pattern that is too long, or null. A match may cost the length of the pattern for each byte of the text.
cdef const char* pattern_error(Key pattern) noexcept nogil
