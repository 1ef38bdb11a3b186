/* The driver's controls: it forks a process for each run, starts threads on nodes, and kills nodes. */

#include "scheduler.h"

#include <execinfo.h>
#include <sched.h>
#include <sys/mount.h>
#include <sys/resource.h>
#include <sys/wait.h>

#define WALL_CLOCK_START (1800000000 * SECOND)

World world = {
    .max_call_ns = 200,
    .max_wake_delay_ns = 20 * MICROSECOND,
    .socket_buffer_bytes = 1 << 20,
    .packet_bytes = 1 << 16,
    .nodes = {[0 ... NODES - 1] = {.clock_rate = 1, .clock_offset = 1000 * SECOND, .wall_clock_offset = WALL_CLOCK_START}},
};

EXPORTED const size_t sim_world_bytes = sizeof world;

/* Returns the true time. No two calls return the same value, so the driver's timestamps are totally ordered. */
EXPORTED Nanoseconds sim_now(void) {
    return ++world.now;
}

EXPORTED int sim_current_node(void) {
    return current_thread->node;
}

/* Moves the caller to another node, so that it can start a thread there. No fault affects that start. */
EXPORTED void sim_visit(int node) {
    current_thread->node = node;
    current_thread->is_visiting = true;
}

EXPORTED void sim_return_to(int node) {
    current_thread->node = node;
    current_thread->is_visiting = false;
}

/* Has the effect of SIGKILL or of a power cut. The caller must hold the GIL, so that no victim does. */
EXPORTED void sim_kill(int number, int is_power_cut) {
    Node *node = &world.nodes[number];
    end_threads_of(number);
    node->process++;
    node->paused_until = 0;
    if (is_power_cut) {
        node->boot++;
        node->is_off = true;
    }
    kill_sockets(number, is_power_cut);
    kill_files(number, is_power_cut);
}

/* Reads a line from standard input without allocating. Returns false at the end of the input. */
static bool read_request(char *line, size_t capacity) {
    for (size_t length = 0; length < capacity; length++) {
        if (REAL(read)(STDIN_FILENO, &line[length], 1) != 1)
            return false;
        if (line[length] == '\n') {
            line[length] = '\0';
            return true;
        }
    }
    give_up("the request is too long");
}

/* A request is the seed, the chosen step and a text for the driver, separated by spaces. Returns that text. */
static const char *begin_run(char *request) {
    if (unshare(CLONE_NEWNS) != 0 || mount("tmpfs", "/dev/shm", "tmpfs", 0, "size=2g") != 0)
        give_up("cannot mount a private tmpfs");
    char *rest;
    seed_randomness(strtoull(request, &rest, 10));
    world.chosen_step = strtoll(rest, &rest, 10);
    world.now = 0;
    world.schedule_hash = 0;
    world.data_hash = 0;
    start_watchdogs();
    return rest;
}

static void report_end_of_run(pid_t child) {
    int status;
    struct rusage usage;
    if (wait4(child, &status, 0, &usage) != child)
        give_up("cannot wait for the run");
    long microseconds = usage.ru_utime.tv_usec + usage.ru_stime.tv_usec;
    long milliseconds = (usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) * 1000 + microseconds / 1000;
    char line[64];
    REAL(write)(STDOUT_FILENO, line, snprintf(line, sizeof line, "%d %ld\n", status, milliseconds));
}

/* Forks a child for each request, and returns only in the children. When a child has ended, prints its wait status and its
   processor time. This loop is written in C, so that every child starts with the same heap. */
EXPORTED const char *sim_fork_for_each_request(void) {
    static char request[4096];
    void *frame;
    backtrace(&frame, 1); /* the first call loads a library, which must not happen inside `malloc` or a signal handler */
    while (read_request(request, sizeof request)) {
        pid_t child = fork();
        if (child < 0)
            give_up("cannot fork");
        if (child == 0)
            return begin_run(request);
        report_end_of_run(child);
    }
    _exit(0);
}
