/* Makes one allocation in tenure's compiled modules fail. Load it with LD_PRELOAD, in a glibc process on a 64-bit machine.

   Set `allocations_until_failure` to N, and the Nth allocation fails. The variable is 0 from then on. Each thread has its own
   copy of it, and ctypes finds the copy of the thread that looks it up. `loop_allocations_until_failure` does the same for the
   host's loop thread. If `counted_folder` is set, such as to "/_store/", only the modules in that folder count. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>

/* `dlsym` may allocate, so it cannot be used to find these. */
void *__libc_malloc(size_t size);
void *__libc_calloc(size_t count, size_t size);
void *__libc_realloc(void *memory, size_t size);

__thread int allocations_until_failure __attribute__((tls_model("initial-exec")));
int loop_allocations_until_failure;
char counted_folder[64];

static int *countdown_of_this_thread(void) {
    char name[16];
    int is_loop = loop_allocations_until_failure > 0 && prctl(PR_GET_NAME, name) == 0 && strcmp(name, "tenure-loop") == 0;
    return is_loop ? &loop_allocations_until_failure : &allocations_until_failure;
}

static int is_in_tenure(void *code) {
    Dl_info module;
    const char *path = dladdr(code, &module) ? strstr(module.dli_fname, "tenure/_") : NULL;
    return path && strstr(path, "/compiled.") && strstr(path, counted_folder);
}

static int must_fail(void *caller) {
    int *countdown = countdown_of_this_thread();
    if (*countdown <= 0 || !is_in_tenure(caller) || --*countdown > 0)
        return 0;
    errno = ENOMEM;
    return 1;
}

void *malloc(size_t size) {
    return must_fail(__builtin_return_address(0)) ? NULL : __libc_malloc(size);
}

void *calloc(size_t count, size_t size) {
    return must_fail(__builtin_return_address(0)) ? NULL : __libc_calloc(count, size);
}

void *realloc(void *memory, size_t size) {
    return must_fail(__builtin_return_address(0)) ? NULL : __libc_realloc(memory, size);
}

/* C++'s `new (std::nothrow)`. */
void *new_object(size_t size) __asm__("_ZnwmRKSt9nothrow_t");
void *new_object(size_t size) {
    return must_fail(__builtin_return_address(0)) ? NULL : __libc_malloc(size);
}
