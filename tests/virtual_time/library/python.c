/* What the library knows about CPython: who holds the GIL, and how to preempt Python code.

   Python code makes few calls into the C library, so it would almost never be interrupted. Therefore an allocation now and then
   wakes a thread of the driver, and waits until that thread has asked for the GIL. CPython then drops the GIL at its next check,
   just as it does in production. */

#include "scheduler.h"

#define SWITCH_INTERVAL (100 * MICROSECOND) /* the driver passes the same value to `sys.setswitchinterval` */
#define PYMEM_DOMAIN_OBJ 2

typedef struct {
    void *context;
    void *(*malloc)(void *context, size_t size);
    void *calloc;
    void *realloc;
    void *free;
} PyMemAllocatorEx;

/* The interpreter provides these. Declaring them here makes the library independent of Python's headers and version. */
#define FROM_PYTHON __attribute__((weak, visibility("default")))
FROM_PYTHON int Py_IsInitialized(void);
FROM_PYTHON int PyGILState_Check(void);
FROM_PYTHON void *PyGILState_GetThisThreadState(void);
FROM_PYTHON void PyMem_GetAllocator(int domain, PyMemAllocatorEx *allocator);
FROM_PYTHON void PyMem_SetAllocator(int domain, PyMemAllocatorEx *allocator);
FROM_PYTHON void _Py_DumpTraceback(int fd, void *thread_state);        /* not exported by all versions */
FROM_PYTHON void PyUnstable_DumpTraceback(int fd, void *thread_state); /* since Python 3.15 */

static PyMemAllocatorEx original_allocator;
static int64_t allocations_until_preemption;

bool holds_gil(void) {
    return Py_IsInitialized && Py_IsInitialized() && PyGILState_Check();
}

void trace_python_stack(void) {
    void *thread_state = PyGILState_GetThisThreadState();
    if (thread_state && PyUnstable_DumpTraceback)
        PyUnstable_DumpTraceback(TRACE_FD, thread_state);
    else if (thread_state && _Py_DumpTraceback)
        _Py_DumpTraceback(TRACE_FD, thread_state);
}

static void *allocate_and_maybe_preempt(void *context, size_t size) {
    if (current_thread->node != DRIVER_NODE && --allocations_until_preemption < 0) {
        allocations_until_preemption = random_below(2 * world.allocations_per_preemption);
        wake(&allocations_until_preemption, 1);
        sleep_until(world.now + 2 * SWITCH_INTERVAL + 3 * world.max_wake_delay_ns);
        current_thread->was_preempted = true;
    }
    return original_allocator.malloc(context, size);
}

EXPORTED void sim_start_preempting(void) {
    PyMem_GetAllocator(PYMEM_DOMAIN_OBJ, &original_allocator);
    PyMemAllocatorEx preempting = original_allocator;
    preempting.malloc = allocate_and_maybe_preempt;
    PyMem_SetAllocator(PYMEM_DOMAIN_OBJ, &preempting);
}

/* Returns when the caller should ask for the GIL. */
EXPORTED void sim_await_preemption(void) {
    block(&allocations_until_preemption, NEVER);
}
