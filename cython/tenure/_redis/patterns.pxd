"""Patterns of names: `*`, `?`, `[a-z]`, `[^a-z]`, and `\\` before a character that means itself."""

from tenure._store.tree.node cimport Key

cdef bint pattern_fits(Key pattern, Key text) noexcept nogil
# The prefix of every string that matches.
cdef Key pattern_prefix(Key pattern) noexcept nogil
# The error for a pattern that is too long, or null. A match may cost the length of the pattern for each byte of the text.
cdef const char* pattern_refusal(Key pattern) noexcept nogil
