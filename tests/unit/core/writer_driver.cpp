// Runs the steps on its command line, each a name and a count, on one Vec<char>. Then prints the state of that writer.
#include <sys/resource.h>

#include <cstdio>

#include "tenure/_core/blob.hpp"

static char source[1 << 24];

int main(int argc, char** argv) {
    char memory[64] = {};
    tenure::Vec<char> out{};
    tenure::Blob* blob = nullptr;
    int refused = 0;
    std::memset(source, 'x', 1 << 16);
    for (int i = 1; i + 1 < argc; i += 2) {
        const auto is = [&](const char* name) { return std::strcmp(argv[i], name) == 0; };
        const size_t count = std::strtoull(argv[i + 1], nullptr, 10);
        const rlimit limit = {count, count};
        if (is("reserve")) refused += !out.reserve(count);
        else if (is("append")) refused += !out.append(source, count);
        else if (is("extend")) refused += out.extend(count) == nullptr;
        else if (is("put")) out.put(source, count);
        else if (is("put_byte")) for (size_t k = 0; k < count; k++) out.put_byte('x');
        else if (is("store_at")) static_cast<volatile char*>(out.data)[count] = 'x';
        else if (is("borrow")) out.borrow(memory, count);
        else if (is("clear")) out.clear();
        else if (is("limit_memory")) setrlimit(RLIMIT_AS, &limit);
        else if (is("blob_begin")) refused += (blob = tenure::blob_begin(&out, count)) == nullptr;
        else if (is("blob_finish")) refused += tenure::blob_finish(blob, &out) == nullptr;
        else if (is("blob_copy")) refused += tenure::blob_copy(&out) == nullptr;
        else return 2;
    }
    if (out.size > out.capacity || (blob == nullptr && out.size && std::memcmp(out.data, source, out.size) != 0)) return 3;
    std::printf("%zu %d %d %zu\n", out.size, out.failed, refused, std::strlen(memory));
    out.release();
}
