"""Matches Redis's glob patterns without recursion: only the last star ever needs backtracking."""

from libc.stdint cimport uint32_t

cdef enum:
    MAX_GLOB_BYTES = 4096


cdef bint class_matches(Key pattern, uint32_t* at, char letter) noexcept nogil:
    """`at` is after the opening bracket on entry, and after the class on return.

    An unclosed class ends with the pattern.
    """
    cdef uint32_t i = at[0]
    cdef bint inverted = i < pattern.size and pattern.bytes[i] == c"^", found = False
    cdef char low, high
    i += inverted
    while i < pattern.size and pattern.bytes[i] != c"]":
        if pattern.bytes[i] == c"\\" and i + 1 < pattern.size:
            i += 1
            low = high = pattern.bytes[i]
        elif i + 2 < pattern.size and pattern.bytes[i + 1] == c"-":
            low = min(pattern.bytes[i], pattern.bytes[i + 2])
            high = max(pattern.bytes[i], pattern.bytes[i + 2])
            i += 2
        else:
            low = high = pattern.bytes[i]
        found = found or low <= letter <= high
        i += 1
    at[0] = min(i + 1, pattern.size)
    return found != inverted


cdef bint character_matches(Key pattern, uint32_t* at, char letter) noexcept nogil:
    """Match the item at `at`, which is not a star, against one character, and move `at` past it."""
    cdef char wanted
    if at[0] >= pattern.size:
        return False
    wanted = pattern.bytes[at[0]]
    at[0] += 1
    if wanted == c"?":
        return True
    if wanted == c"[":
        return class_matches(pattern, at, letter)
    if wanted == c"\\" and at[0] < pattern.size:
        wanted = pattern.bytes[at[0]]
        at[0] += 1
    return wanted == letter


cdef bint pattern_matches(Key pattern, Key text) noexcept nogil:
    cdef uint32_t p = 0, t = 0, behind_star = 0, tried = 0
    cdef bint starred = False
    while t < text.size:
        if p < pattern.size and pattern.bytes[p] == c"*":
            p += 1
            starred = True
            behind_star = p
            tried = t
        elif character_matches(pattern, &p, text.bytes[t]):
            t += 1
        elif starred:
            tried += 1
            t = tried
            p = behind_star
        else:
            return False
    while p < pattern.size and pattern.bytes[p] == c"*":
        p += 1
    return p == pattern.size


cdef Key pattern_prefix(Key pattern) noexcept nogil:
    cdef uint32_t i = 0
    while i < pattern.size and pattern.bytes[i] not in (c"*", c"?", c"[", c"\\"):
        i += 1
    pattern.size = i
    return pattern


cdef const char* pattern_error(Key pattern) noexcept nogil:
    if pattern.size <= MAX_GLOB_BYTES or pattern.size - pattern_prefix(pattern).size <= MAX_GLOB_BYTES:
        return NULL
    return b"ERR a pattern has at most 4096 bytes from its first special character on: use a shorter one"
