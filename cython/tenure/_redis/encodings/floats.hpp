// Adds floats as Redis does: as long doubles, formatted with 17 decimals and without trailing zeros.
#pragma once
#include <cctype>
#include <cerrno>
#include <cmath>
#include <cstdio>
#include <cstdlib>
#include <cstring>

namespace tenure {

constexpr int FLOAT_BYTES = 5120;  // enough for the longest number in this format

inline bool read_float(const char* text, std::size_t size, long double* value) {
    char copy[FLOAT_BYTES];
    char* end;
    if (size == 0 || size >= sizeof(copy) || std::isspace(static_cast<unsigned char>(text[0]))) return false;
    std::memcpy(copy, text, size);
    copy[size] = 0;
    errno = 0;
    *value = std::strtold(copy, &end);
    return end == copy + size && !std::isnan(*value) && !(errno == ERANGE && (std::isinf(*value) || *value == 0));
}

// Formats `value` into `into`, which must hold FLOAT_BYTES. Returns the length.
inline int encode_long_double(long double value, char* into) {
    int n = std::snprintf(into, FLOAT_BYTES, "%.17Lf", value);
    while (into[n - 1] == '0') n--;
    if (into[n - 1] == '.') n--;
    if (n == 2 && into[0] == '-' && into[1] == '0') into[0] = '0', n = 1;
    return n;
}

// Writes the sum to `into` and returns its length; 0 for a non-numeric operand, -1 for a non-finite sum. An empty `a` is 0.
inline int add_floats(const char* a, std::size_t a_size, const char* b, std::size_t b_size, char* into) {
    long double x = 0, y;
    if ((a_size != 0 && !read_float(a, a_size, &x)) || !read_float(b, b_size, &y)) return 0;
    if (std::isnan(x + y) || std::isinf(x + y)) return -1;
    return encode_long_double(x + y, into);
}

}  // namespace tenure
