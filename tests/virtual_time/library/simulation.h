/* The declarations that all files of the preloaded library share. See docs/internals/virtual-time.md.

   The library replaces the C library's threads, clocks, sockets and file calls. Only one simulated thread runs at a time, and
   threads switch only inside `spend_time` and `block`, so nothing here needs a lock. */

#pragma once
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef int64_t Nanoseconds;
#define MICROSECOND 1000LL
#define MILLISECOND 1000000LL
#define SECOND 1000000000LL
#define NEVER INT64_MAX

#define NODES 16
#define DRIVER_NODE 0        /* no fault affects it */
#define MAX_DESCRIPTORS 4096 /* the program's descriptors are below this number, and the library's own are above it */
#define TRACE_FD STDERR_FILENO

#define MIN(a, b) ((a) < (b) ? (a) : (b))
#define MAX(a, b) ((a) > (b) ? (a) : (b))
#define UNUSED __attribute__((unused))
#define EXPORTED __attribute__((visibility("default")))

/* The C library's own version of a function that this library replaces. */
#define REAL(name)                           \
    ({                                       \
        static __typeof__(name) *found;      \
        if (!found)                          \
            found = dlsym(RTLD_NEXT, #name); \
        found;                               \
    })

static inline int fail_with(int error) {
    errno = error;
    return -1;
}

/* ---- The state that the driver reads and writes directly. driver/world.py repeats these types. */

/* The kinds of step at which a fault can strike. */
typedef enum {
    STEP_DISK_CHANGE,  /* a call that changes the disk; the driver is woken just before it, and can kill the node */
    STEP_DISK_SPACE,   /* a call that needs free space; it fails with ENOSPC */
    STEP_DISK_ACCESS,  /* any call that reaches the disk; it fails with EIO */
    STEP_THREAD,       /* starting a thread; it fails with EAGAIN */
    STEP_DESCRIPTOR,   /* opening a descriptor; it fails with EMFILE */
    STEP_ALLOCATION,   /* an allocation in tenure's compiled code; it returns null */
    STEP_KINDS
} StepKind;

/* A machine with one process. */
typedef struct {
    double clock_rate; /* its monotonic clock shows clock_offset + clock_rate * world.now */
    Nanoseconds clock_offset;
    Nanoseconds wall_clock_offset; /* relative to its monotonic clock */
    Nanoseconds paused_until;
    Nanoseconds descheduled_ns; /* how long its threads have been kept from running, which excuses late answers */
    int64_t process;            /* increases with each kill */
    int64_t boot;               /* increases with each power cut */
    int64_t is_off;             /* without power, it does not even refuse connections */
    Nanoseconds min_sync_ns;
    Nanoseconds max_sync_ns;
    Nanoseconds disk_stalled_until;
    int64_t shortages[STEP_KINDS];  /* while one is positive, every step of that kind fails */
    int64_t countdowns[STEP_KINDS]; /* each step of that kind decrements it, and the step that reaches 0 fails */
    int64_t is_fault_lasting;       /* whether later steps fail too, until the driver clears the countdown */
    int64_t strikes;                /* the number of steps that a countdown has struck */
} Node;

/* One direction of the connection between two nodes. */
typedef struct {
    Nanoseconds delay_ns;
    Nanoseconds jitter_ns;
    int64_t bytes_per_s; /* 0 is unlimited */
    int64_t cuts;        /* the number of faults that cut it at present */
} Link;

typedef struct {
    Nanoseconds now;
    uint64_t schedule_hash; /* of which thread ran when */
    uint64_t data_hash;     /* of all bytes that were sent or written */
    Nanoseconds max_call_ns;       /* the most that a call into the C library costs */
    Nanoseconds max_wake_delay_ns; /* how late a thread can wake up */
    int64_t deschedules_per_million_calls;
    Nanoseconds max_deschedule_ns;
    int64_t allocations_per_preemption; /* the mean number of Python allocations between forced switches of the GIL */
    int64_t socket_buffer_bytes;
    int64_t packet_bytes;
    int64_t chosen_step;   /* the step at which the enumeration's fault strikes */
    int64_t counted_steps; /* the number of steps that have decremented a countdown */
    Node nodes[NODES];
    Link links[NODES][NODES];
} World;

extern EXPORTED World sim_world;
#define world sim_world

/* ---- randomness.c */

void seed_randomness(uint64_t seed);
uint64_t mix(uint64_t value);
uint64_t random_below(uint64_t limit);
Nanoseconds random_duration(Nanoseconds low, Nanoseconds high);
void hash_data(const void *data, size_t size);

/* ---- scheduler.c */

int current_node_number(void);
Node *current_node(void);
void spend_time(void);
bool block(const void *key, Nanoseconds deadline);
int wake(const void *key, int count);
void wake_all(const void *key);
void expect_network_event(Nanoseconds at);

/* ---- clocks.c */

Nanoseconds deadline_after(Nanoseconds duration);

/* ---- steps.c */

bool step_fails(StepKind kind);

/* ---- python.c */

bool holds_gil(void);
void trace_python_stack(void);

/* ---- unsupported.c */

void trace(const char *format, ...) __attribute__((format(printf, 1, 2)));
void trace_native_stack(void);
_Noreturn void give_up(const char *reason);
void start_watchdogs(void);

/* ---- the network (see network.h) and the disks (see disk.h) */

Nanoseconds run_network(void);
bool is_simulated_socket(int fd);
ssize_t read_from_socket(int fd, void *into, size_t size, int flags);
ssize_t write_to_socket(int fd, const void *data, size_t size, int flags);
void close_socket(int fd);
void kill_sockets(int node, bool is_power_cut);
void kill_files(int node, bool is_power_cut);
