/* Each node's clocks, and sleeping. A node's clocks can run at their own rate; `world.now` is the true time. */

#include "scheduler.h"

#include <sched.h>
#include <sys/time.h>

#define COARSE_RESOLUTION (4 * MILLISECOND)
#define LONGEST_WAIT (100000000 * SECOND) /* about three years; a longer wait has no deadline */
#define MAX_SECONDS 8000000000            /* keeps nanoseconds within 63 bits */

Nanoseconds to_nanoseconds(const struct timespec *time) {
    return MIN(time->tv_sec, MAX_SECONDS) * SECOND + time->tv_nsec;
}

static Nanoseconds read_clock(clockid_t clock) {
    bool is_of_other_thread = clock < 0;
    if (is_of_other_thread || clock == CLOCK_THREAD_CPUTIME_ID || clock == CLOCK_PROCESS_CPUTIME_ID)
        return current_thread->cpu_ns;
    const Node *node = current_node();
    Nanoseconds monotonic = node->clock_offset + (Nanoseconds)(node->clock_rate * world.now);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)
        return monotonic + node->wall_clock_offset;
    if (clock == CLOCK_MONOTONIC_COARSE)
        return monotonic - monotonic % COARSE_RESOLUTION;
    return monotonic;
}

/* Returns the true time at which the current node's clock will have advanced by `duration`. */
Nanoseconds deadline_after(Nanoseconds duration) {
    const Nanoseconds rounding_margin = 2;
    if (duration > LONGEST_WAIT)
        return NEVER;
    return world.now + (Nanoseconds)(duration / current_node()->clock_rate) + rounding_margin;
}

/* Returns the true time at which the current node's clock will show `time`. */
Nanoseconds deadline_at(clockid_t clock, const struct timespec *time) {
    return deadline_after(to_nanoseconds(time) - read_clock(clock));
}

EXPORTED int clock_gettime(clockid_t clock, struct timespec *into) {
    spend_time();
    Nanoseconds shown = read_clock(clock);
    spend_time(); /* a thread can also lose its processor just after it has read the clock */
    *into = (struct timespec){.tv_sec = shown / SECOND, .tv_nsec = shown % SECOND};
    return 0;
}

/* `gettimeofday` and `time` must not switch threads, because OpenSSL calls them under locks that are not simulated. */
EXPORTED int gettimeofday(struct timeval *into, UNUSED void *zone) {
    Nanoseconds shown = read_clock(CLOCK_REALTIME);
    *into = (struct timeval){.tv_sec = shown / SECOND, .tv_usec = shown % SECOND / MICROSECOND};
    return 0;
}

EXPORTED time_t time(time_t *into) {
    time_t shown = read_clock(CLOCK_REALTIME) / SECOND;
    if (into)
        *into = shown;
    return shown;
}

static int sleep_for(Nanoseconds duration) {
    block(NULL, deadline_after(duration));
    return 0;
}

EXPORTED int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, UNUSED struct timespec *remaining) {
    Nanoseconds start = flags & TIMER_ABSTIME ? read_clock(clock) : 0;
    return sleep_for(to_nanoseconds(time) - start);
}

EXPORTED int nanosleep(const struct timespec *duration, UNUSED struct timespec *remaining) {
    return sleep_for(to_nanoseconds(duration));
}

EXPORTED int usleep(useconds_t microseconds) {
    return sleep_for(microseconds * MICROSECOND);
}

EXPORTED int sched_yield(void) {
    return sleep_for(5 * MICROSECOND);
}
