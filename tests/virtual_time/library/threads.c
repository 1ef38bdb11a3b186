/* Starts and ends simulated threads.

   Only the C library can set up thread-local storage. So each simulated thread has a real twin, which sleeps forever and lends it
   its stack and its thread-local storage. A new thread belongs to the node of the thread that starts it. */

#include "scheduler.h"

#include <locale.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#define STACK_BYTES (8 << 20)
#define GUARD_BYTES 4096
#define TWIN_BYTES (256 << 10) /* the top of a stack holds the thread-local storage and the twin's frames */

static Thread *all_threads[MAX_THREADS] = {&main_thread};
static int thread_count = 1;

static Thread *find_thread(pthread_t handle) {
    for (int i = thread_count - 1; i > 0; i--) {
        if (all_threads[i]->handle == handle)
            return all_threads[i];
    }
    return &main_thread;
}

/* The twin must not touch its thread-local storage, not even errno, so it makes the system call itself. */
static void *sleep_forever(UNUSED void *argument) {
    for (;;) {
        long number = SYS_pause;
        __asm__ volatile("syscall" : "+a"(number) : : "rcx", "r11");
    }
    return NULL;
}

static pthread_t start_twin(void *stack) {
    pthread_t handle;
    pthread_attr_t attributes;
    sigset_t all_signals;
    sigfillset(&all_signals);
    pthread_attr_init(&attributes);
    pthread_attr_setstack(&attributes, stack, STACK_BYTES);
    pthread_attr_setsigmask_np(&attributes, &all_signals);
    if (REAL(pthread_create)(&handle, &attributes, sleep_forever, NULL) != 0)
        give_up("the kernel refuses to start a thread");
    pthread_attr_destroy(&attributes);
    return handle;
}

static void run_thread_body(void) {
    uselocale(LC_GLOBAL_LOCALE); /* initializes the tables of `isalpha`, in case the twin has not started yet */
    pthread_exit(current_thread->body(current_thread->argument));
}

static void prepare_context(ucontext_t *context, void *stack) {
    getcontext(context);
    context->uc_stack = (stack_t){.ss_sp = stack, .ss_size = STACK_BYTES - TWIN_BYTES};
    makecontext(context, run_thread_body, 0);
}

EXPORTED int pthread_create(pthread_t *handle, UNUSED const pthread_attr_t *attributes, void *(*body)(void *), void *argument) {
    if (thread_count == MAX_THREADS)
        give_up("too many threads");
    if (!current_thread->is_visiting && step_fails(STEP_THREAD))
        return EAGAIN;
    if (!main_thread.handle)
        main_thread.handle = pthread_self();

    void *stack = mmap(NULL, STACK_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_STACK, -1, 0);
    if (stack == MAP_FAILED || mprotect(stack, GUARD_BYTES, PROT_NONE) != 0)
        give_up("no memory for a thread's stack");
    Thread *thread = malloc(sizeof *thread);
    *thread = (Thread){.id = thread_count, .node = current_thread->node, .body = body, .argument = argument};
    thread->handle = start_twin(stack);
    prepare_context(&thread->context, stack);
    all_threads[thread_count++] = thread;
    add_runnable_thread(thread);
    *handle = thread->handle;
    return 0;
}

EXPORTED int __cxa_thread_atexit(void (*function)(void *), void *argument, UNUSED void *library) {
    Destructor *destructor = malloc(sizeof *destructor);
    *destructor = (Destructor){function, argument, current_thread->destructors};
    current_thread->destructors = destructor;
    return 0;
}

EXPORTED void pthread_exit(void *result) {
    Thread *thread = current_thread;
    while (thread->destructors) {
        Destructor *destructor = thread->destructors;
        thread->destructors = destructor->next;
        destructor->function(destructor->argument);
    }
    thread->result = result;
    thread->has_ended = true;
    wake_all(thread);
    end_current_thread();
}

EXPORTED int pthread_join(pthread_t handle, void **result) {
    Thread *thread = find_thread(handle);
    while (!thread->has_ended)
        block(thread, NEVER);
    if (result)
        *result = thread->result;
    return 0;
}

EXPORTED int pthread_detach(UNUSED pthread_t handle) {
    return 0;
}

EXPORTED int pthread_setname_np(pthread_t handle, const char *name) {
    Thread *thread = find_thread(handle);
    snprintf(thread->name, sizeof thread->name, "%s", name);
    return 0;
}

/* The program gets no signals, and must not block those of the watchdogs. */
EXPORTED int pthread_sigmask(UNUSED int how, UNUSED const sigset_t *signals, sigset_t *previous) {
    if (previous)
        sigemptyset(previous);
    return 0;
}
