/* Simulated threads, for the files that start them or make them wait. */

#pragma once
#include "simulation.h"

#include <pthread.h>
#include <time.h>
#include <ucontext.h>

#define MAX_THREADS 8192

/* The destructor of a C++ `thread_local` variable. */
typedef struct Destructor {
    void (*function)(void *);
    void *argument;
    struct Destructor *next;
} Destructor;

typedef struct {
    int id;
    int node;
    char name[16];
    Nanoseconds wake_at;
    const void *awaited_key;
    bool was_woken; /* by `wake`, and not by its deadline */
    bool has_ended;
    bool was_preempted; /* it had to drop the GIL, and is descheduled at the next opportunity */
    bool is_visiting;   /* it is starting a thread on another node, for the driver */
    int held_mutexes;
    Nanoseconds cpu_ns;
    pthread_t handle;
    void *(*body)(void *);
    void *argument;
    void *result;
    Destructor *destructors;
    ucontext_t context;
} Thread;

/* scheduler.c */
extern Thread main_thread;
extern Thread *current_thread;
void add_runnable_thread(Thread *thread);
_Noreturn void end_current_thread(void);
void end_threads_of(int node);
void sleep_until(Nanoseconds at);

/* clocks.c */
Nanoseconds to_nanoseconds(const struct timespec *time);
Nanoseconds deadline_at(clockid_t clock, const struct timespec *time);
