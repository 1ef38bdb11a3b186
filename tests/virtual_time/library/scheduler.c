/* Runs all simulated threads on one kernel thread, in virtual time.

   The thread that is due first runs next. Seeded delays make that order random, and the kernel's scheduler has no influence on
   it. When no thread is due, time jumps to the next deadline. */

#include "scheduler.h"

#include <limits.h>

Thread main_thread;
Thread *current_thread = &main_thread;

static Thread *live_threads[MAX_THREADS] = {&main_thread};
static int live_count = 1;
static Nanoseconds network_due = NEVER;
static Nanoseconds next_event = NEVER; /* until then, the current thread can run without asking the scheduler */

int current_node_number(void) {
    return current_thread->node;
}

Node *current_node(void) {
    return &world.nodes[current_thread->node];
}

/* With glibc on x86-64, a thread's handle is the address of its thread-local storage, which belongs in the FS register. */
static void switch_to(Thread *next) {
    Thread *previous = current_thread;
    current_thread = next;
    __asm__ volatile("wrfsbase %0" : : "r"(next->handle) : "memory");
    swapcontext(&previous->context, &next->context);
}

void expect_network_event(Nanoseconds at) {
    network_due = MIN(network_due, at);
    next_event = MIN(next_event, at);
}

typedef struct {
    Thread *thread; /* null if every thread waits without a deadline */
    Nanoseconds due;
    Nanoseconds others_due;
} Candidate;

static Candidate find_earliest_thread(void) {
    Candidate earliest = {NULL, NEVER, NEVER};
    for (int i = 0; i < live_count; i++) {
        Thread *thread = live_threads[i];
        Nanoseconds due = MAX(thread->wake_at, world.nodes[thread->node].paused_until);
        if (due < earliest.due)
            earliest = (Candidate){thread, due, earliest.due};
        else
            earliest.others_due = MIN(earliest.others_due, due);
    }
    return earliest;
}

static void run_next_thread(void) {
    Candidate next = find_earliest_thread();
    while (network_due <= next.due) {
        if (network_due == NEVER)
            give_up("every thread waits forever");
        world.now = MAX(world.now, network_due);
        network_due = NEVER;
        expect_network_event(run_network());
        next = find_earliest_thread();
    }
    world.now = MAX(world.now, next.due);
    next_event = MIN(next.others_due, network_due);
    world.schedule_hash = mix(world.schedule_hash + next.thread->id) + world.now;
    if (next.thread != current_thread)
        switch_to(next.thread);
}

void sleep_until(Nanoseconds at) {
    int saved_errno = errno;
    current_thread->wake_at = at;
    run_next_thread();
    errno = saved_errno;
}

/* Sometimes takes the processor away from the current thread, as a busy machine does. All nodes share one GIL, so its holder is
   exempt: it would stop the other nodes too. */
static void maybe_deschedule(void) {
    Thread *thread = current_thread;
    if (!world.deschedules_per_million_calls || thread->node == DRIVER_NODE || thread->held_mutexes)
        return;
    bool is_chosen = thread->was_preempted || (int64_t)random_below(1000000) < world.deschedules_per_million_calls;
    if (!is_chosen || holds_gil())
        return;
    Nanoseconds longest = thread->was_preempted ? MIN(world.max_deschedule_ns, 20 * MILLISECOND) : world.max_deschedule_ns;
    Nanoseconds duration = random_duration(50 * MICROSECOND, longest);
    thread->was_preempted = false;
    current_node()->descheduled_ns += duration;
    sleep_until(world.now + duration);
}

/* Charges the current thread for one call. Other threads may run meanwhile. */
void spend_time(void) {
    Nanoseconds cost = 1 + random_below(world.max_call_ns);
    world.now += cost;
    current_thread->cpu_ns += cost;
    if (world.now >= next_event && !current_thread->held_mutexes)
        sleep_until(world.now);
    maybe_deschedule();
}

static Nanoseconds wake_delay(void) {
    return 1 + random_below(world.max_wake_delay_ns);
}

/* Waits until the deadline, or until `wake` is called with the same key. Returns whether it was woken. */
bool block(const void *key, Nanoseconds deadline) {
    Thread *thread = current_thread;
    thread->awaited_key = key;
    thread->was_woken = false;
    sleep_until(deadline == NEVER ? NEVER : MAX(deadline, world.now) + wake_delay());
    thread->awaited_key = NULL;
    maybe_deschedule();
    return thread->was_woken;
}

/* Wakes up to `count` threads, and returns their number. Threads of paused nodes are not counted, because the GIL is passed on
   with a single signal, which must reach a node that runs. */
int wake(const void *key, int count) {
    int woken = 0;
    int first = random_below(live_count);
    for (int i = 0; i < live_count && woken < count; i++) {
        Thread *thread = live_threads[(first + i) % live_count];
        if (thread->awaited_key != key)
            continue;
        Nanoseconds at = world.now + wake_delay();
        thread->awaited_key = NULL;
        thread->was_woken = true;
        thread->wake_at = MIN(thread->wake_at, at);
        next_event = MIN(next_event, thread->wake_at);
        if (world.nodes[thread->node].paused_until <= world.now)
            woken++;
    }
    return woken;
}

void wake_all(const void *key) {
    wake(key, INT_MAX);
}

void add_runnable_thread(Thread *thread) {
    thread->wake_at = world.now + 1 + random_below(5 * world.max_wake_delay_ns);
    live_threads[live_count++] = thread;
    next_event = MIN(next_event, thread->wake_at);
}

static void remove_live_thread(int index) {
    live_count--;
    live_threads[index] = live_threads[live_count];
}

void end_current_thread(void) {
    int index = 0;
    while (live_threads[index] != current_thread)
        index++;
    remove_live_thread(index);
    run_next_thread();
    give_up("a thread ran after its end");
}

/* The threads never run again, so they execute no cleanup code. */
void end_threads_of(int node) {
    for (int i = live_count - 1; i >= 0; i--) {
        if (live_threads[i]->node == node)
            remove_live_thread(i);
    }
}

EXPORTED int sim_count_threads(int node) {
    int count = 0;
    for (int i = 0; i < live_count; i++) {
        if (live_threads[i]->node == node)
            count++;
    }
    return count;
}
