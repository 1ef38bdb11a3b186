// Compares the hardware CRC with the table-based one for all short lengths and alignments, and prints which one `crc32c` uses.
// Any argument simulates a processor without the CRC instruction.
#include <cstdio>

#include "tenure/_core/crc32c.hpp"

static bool hides_instruction = false;

extern "C" unsigned long __real_getauxval(unsigned long type);
extern "C" unsigned long __wrap_getauxval(unsigned long type) { return hides_instruction ? 0 : __real_getauxval(type); }

int main(int count, char**) {
    hides_instruction = count > 1;
    unsigned char data[300];
    uint32_t seed = 1;
    for (unsigned char& byte : data) byte = static_cast<unsigned char>((seed = seed * 1664525 + 1013904223) >> 24);
    if (tenure::crc32c(0, "123456789", 9) != 0xE3069283) return 1;
    for (size_t start = 0; start < 16; start++) {
        for (size_t size = 0; start + size <= sizeof data; size++) {
            const uint32_t expected = tenure::crc32c_portable(seed, data + start, size);
            if (tenure::crc32c(seed, data + start, size) != expected) return 2;
            seed = expected;
        }
    }
    std::puts(tenure::crc32c_has_instruction() ? "instruction" : "table");
}
