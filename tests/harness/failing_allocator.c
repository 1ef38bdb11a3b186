/* Makes one allocation in tenure's storage module fail. Load it with LD_PRELOAD, in a single-threaded glibc process.

   Set `allocations_until_failure` to N, and the Nth `malloc` or `realloc` fails. The variable is 0 from then on. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <string.h>

/* `dlsym` may allocate, so it cannot be used to find these. */
void *__libc_malloc(size_t size);
void *__libc_realloc(void *memory, size_t size);

int allocations_until_failure;

static int must_fail(void *caller) {
    Dl_info module;
    return allocations_until_failure > 0 && dladdr(caller, &module) && strstr(module.dli_fname, "/_storage/") &&
           --allocations_until_failure == 0;
}

void *malloc(size_t size) {
    return must_fail(__builtin_return_address(0)) ? NULL : __libc_malloc(size);
}

void *realloc(void *memory, size_t size) {
    return must_fail(__builtin_return_address(0)) ? NULL : __libc_realloc(memory, size);
}
