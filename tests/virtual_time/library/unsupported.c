/* Ends a run that the library cannot simulate, and writes the reason to the trace.

   All simulated threads share one kernel thread, so a call that really blocks would stop them all. A real timer interrupts that
   thread regularly. Only a call that sleeps in the kernel returns EINTR, so a slow machine causes no false alarm. */

#include "simulation.h"

#include <execinfo.h>
#include <signal.h>
#include <stdarg.h>
#include <sys/time.h>
#include <ucontext.h>

#define GAVE_UP_STATUS 70
#define BLOCKING_CHECK_INTERVAL_US 100000
#define MAX_PROCESSOR_SECONDS 120
#define MAX_FRAMES 16

void trace(const char *format, ...) {
    char line[512];
    va_list arguments;
    va_start(arguments, format);
    size_t length = vsnprintf(line, sizeof line, format, arguments);
    va_end(arguments);
    REAL(write)(TRACE_FD, line, MIN(length, sizeof line - 1));
}

/* Lists the frames in tenure's modules, in a form that `addr2line` can resolve. */
void trace_native_stack(void) {
    void *frames[MAX_FRAMES];
    int count = backtrace(frames, MAX_FRAMES);
    for (int i = 0; i < count; i++) {
        Dl_info place;
        const char *path = dladdr(frames[i], &place) ? strstr(place.dli_fname, "/tenure/") : NULL;
        if (path)
            trace("  in %s+%#tx\n", path + 1, (char *)frames[i] - 1 - (char *)place.dli_fbase);
    }
}

void give_up(const char *reason) {
    trace_native_stack();
    trace_python_stack();
    trace("the simulation cannot continue: %s\n", reason);
    _exit(GAVE_UP_STATUS);
}

static _Noreturn void give_up_on_call(const char *function) {
    char reason[200];
    snprintf(reason, sizeof reason, "%s is not simulated", function);
    give_up(reason);
}

/* Names the function through which the interrupted code entered the C library. Must be called by a signal handler. */
static const char *interrupted_function(void) {
    const char *name = "a system call";
    bool has_reached_libc = false;
    void *frames[MAX_FRAMES];
    int count = backtrace(frames, MAX_FRAMES);
    for (int i = 0; i < count; i++) {
        Dl_info place;
        bool is_in_libc = dladdr(frames[i], &place) && strstr(place.dli_fname, "/libc.so");
        if (has_reached_libc && !is_in_libc)
            break;
        has_reached_libc = is_in_libc;
        if (is_in_libc && place.dli_sname)
            name = place.dli_sname + strspn(place.dli_sname, "_");
    }
    return name;
}

static void check_for_blocking_call(UNUSED int signal_number, UNUSED siginfo_t *details, void *context) {
    static const unsigned char syscall_instruction[] = {0x0f, 0x05};
    const greg_t *registers = ((ucontext_t *)context)->uc_mcontext.gregs;
    const char *previous_instruction = (const char *)registers[REG_RIP] - sizeof syscall_instruction;
    if (registers[REG_RAX] == -EINTR && memcmp(previous_instruction, syscall_instruction, sizeof syscall_instruction) == 0)
        give_up_on_call(interrupted_function());
}

static void report_endless_run(UNUSED int signal_number, UNUSED siginfo_t *details, UNUSED void *context) {
    give_up("the run has used up its processor time");
}

static void report_crash(int signal_number, UNUSED siginfo_t *details, UNUSED void *context) {
    char reason[100];
    snprintf(reason, sizeof reason, "the process crashed with SIG%s", sigabbrev_np(signal_number));
    give_up(reason);
}

static void handle(int signal_number, void (*handler)(int, siginfo_t *, void *), int flags) {
    struct sigaction action = {.sa_sigaction = handler, .sa_flags = SA_SIGINFO | SA_ONSTACK | flags};
    sigaction(signal_number, &action, NULL);
}

void start_watchdogs(void) {
    /* The handlers run at random moments, so they must leave no marks on the threads' stacks. */
    static char handler_stack[256 << 10];
    sigaltstack(&(stack_t){.ss_sp = handler_stack, .ss_size = sizeof handler_stack}, NULL);

    handle(SIGALRM, check_for_blocking_call, 0);
    handle(SIGPROF, report_endless_run, 0);
    handle(SIGSEGV, report_crash, SA_RESETHAND);
    handle(SIGABRT, report_crash, SA_RESETHAND);
    struct timeval interval = {.tv_usec = BLOCKING_CHECK_INTERVAL_US};
    setitimer(ITIMER_REAL, &(struct itimerval){.it_value = interval, .it_interval = interval}, NULL);
    setitimer(ITIMER_PROF, &(struct itimerval){.it_value.tv_sec = MAX_PROCESSOR_SECONDS}, NULL);
}

/* The kernel takes a simulated socket for /dev/null. These calls would therefore not block, but return a wrong result. */
#define NOT_SIMULATED(function)                               \
    EXPORTED void refuse_##function(void) __asm__(#function); \
    void refuse_##function(void) {                            \
        give_up_on_call(#function);                           \
    }

NOT_SIMULATED(accept)
NOT_SIMULATED(epoll_pwait)
NOT_SIMULATED(epoll_pwait2)
NOT_SIMULATED(pselect)
NOT_SIMULATED(readv)
NOT_SIMULATED(recvfrom)
NOT_SIMULATED(recvmsg)
NOT_SIMULATED(select)
NOT_SIMULATED(sendfile64)
NOT_SIMULATED(sendto)
NOT_SIMULATED(writev)
