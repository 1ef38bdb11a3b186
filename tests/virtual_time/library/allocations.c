/* Makes allocations fail, but only those that tenure's compiled modules make themselves. */

#include "simulation.h"

#include <sys/mman.h>

/* `dlsym` may allocate, so it cannot be used to find these. */
void *__libc_malloc(size_t size);
void *__libc_calloc(size_t count, size_t size);
void *__libc_realloc(void *memory, size_t size);
void *__libc_memalign(size_t alignment, size_t size);

static bool is_in_tenure(void *code) {
    Dl_info module;
    return dladdr(code, &module) && strstr(module.dli_fname, "/tenure/");
}

static bool allocation_fails(void *caller) {
    bool is_counting = current_node()->countdowns[STEP_ALLOCATION] > 0; /* saves the slow search for the caller */
    if (!is_counting || !is_in_tenure(caller) || !step_fails(STEP_ALLOCATION))
        return false;
    errno = ENOMEM;
    return true;
}

EXPORTED void *malloc(size_t size) {
    return allocation_fails(__builtin_return_address(0)) ? NULL : __libc_malloc(size);
}

EXPORTED void *calloc(size_t count, size_t size) {
    return allocation_fails(__builtin_return_address(0)) ? NULL : __libc_calloc(count, size);
}

EXPORTED void *realloc(void *memory, size_t size) {
    return allocation_fails(__builtin_return_address(0)) ? NULL : __libc_realloc(memory, size);
}

EXPORTED void *mmap64(void *address, size_t size, int protection, int flags, int fd, off64_t offset) {
    if (allocation_fails(__builtin_return_address(0)))
        return MAP_FAILED;
    return REAL(mmap64)(address, size, protection, flags, fd, offset);
}

/* The forms of C++'s `new (std::nothrow)`. The standard library's `delete` passes the memory to `free`. */
EXPORTED void *new_object(size_t size) __asm__("_ZnwmRKSt9nothrow_t");
EXPORTED void *new_array(size_t size) __asm__("_ZnamRKSt9nothrow_t");
EXPORTED void *new_aligned_object(size_t size, size_t alignment) __asm__("_ZnwmSt11align_val_tRKSt9nothrow_t");

void *new_object(size_t size) {
    return allocation_fails(__builtin_return_address(0)) ? NULL : __libc_malloc(size);
}

void *new_array(size_t size) {
    return allocation_fails(__builtin_return_address(0)) ? NULL : __libc_malloc(size);
}

void *new_aligned_object(size_t size, size_t alignment) {
    return allocation_fails(__builtin_return_address(0)) ? NULL : __libc_memalign(alignment, size);
}
