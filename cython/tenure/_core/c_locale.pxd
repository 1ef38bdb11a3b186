"""Isolates a native thread from the locale that the host program sets."""

cdef extern from * nogil:
    """
    #include <locale.h>
    // glibc and musl return a static object for "C", so this cannot fail and there is nothing to free.
    static inline void use_c_locale() { uselocale(newlocale(LC_ALL_MASK, "C", nullptr)); }
    """
    # Every thread that runs Redis commands must call this first. Otherwise `strtod` and `printf` may use a decimal comma,
    # and Lua's character classes may match other bytes.
    void use_c_locale() noexcept
