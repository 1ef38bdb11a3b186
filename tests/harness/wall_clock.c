/* An LD_PRELOAD library that lets a test adjust the wall clock.

   The first eight bytes of the file $TENURE_FAULTS_WALL_CLOCK hold the wall clock offset in nanoseconds. Other clocks
   are unaffected, as with `date -s` or an NTP step. The next eight bytes hold the simulated suspend time, which
   CLOCK_BOOTTIME includes and CLOCK_MONOTONIC does not. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND INT64_C(1000000000)

typedef int (*Reader)(clockid_t, struct timespec *);
typedef int (*Waiter)(sem_t *, const struct timespec *);

static _Atomic int64_t right[2]; /* zero offsets, if there is no file */
static _Atomic int64_t *wrong_by = right;
static Reader of_libc;
static Waiter wait_of_libc;
static _Thread_local int64_t last_wall_offset; /* in this thread's latest reading of the wall clock */

static struct timespec shifted(struct timespec time, int64_t by) {
    int64_t nanoseconds = time.tv_nsec + by % SECOND + SECOND; /* positive; a distant deadline must not overflow */
    return (struct timespec) {time.tv_sec + by / SECOND - 1 + nanoseconds / SECOND, nanoseconds % SECOND};
}

__attribute__((constructor)) static void find(void) {
    const char *path = getenv("TENURE_FAULTS_WALL_CLOCK");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *page = file < 0 ? MAP_FAILED : mmap(NULL, sizeof right, PROT_READ, MAP_SHARED, file, 0);
    if (file >= 0) close(file);
    if (page != MAP_FAILED) wrong_by = page;
}

int clock_gettime(clockid_t clock, struct timespec *out) {
    if (!of_libc) of_libc = (Reader) dlsym(RTLD_NEXT, "clock_gettime");
    int failed = of_libc(clock, out);
    if (!failed && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE || clock == CLOCK_BOOTTIME)) {
        int64_t offset = wrong_by[clock == CLOCK_BOOTTIME];
        if (clock != CLOCK_BOOTTIME) last_wall_offset = offset;
        *out = shifted(*out, offset);
    }
    return failed;
}

/* A Python that was built without `sem_clockwait`, such as conda-forge's, derives a lock's deadline from the wall clock.
   The kernel compares it with the real one. */
int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
    if (!wait_of_libc) wait_of_libc = (Waiter) dlsym(RTLD_NEXT, "sem_timedwait");
    struct timespec real = shifted(*deadline, -last_wall_offset);
    return wait_of_libc(semaphore, &real);
}

int gettimeofday(struct timeval *out, void *zone) {
    struct timespec now;
    (void) zone;
    if (clock_gettime(CLOCK_REALTIME, &now)) return -1;
    out->tv_sec = now.tv_sec;
    out->tv_usec = now.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *out) {
    struct timespec now;
    if (clock_gettime(CLOCK_REALTIME, &now)) return -1;
    if (out) *out = now.tv_sec;
    return now.tv_sec;
}
