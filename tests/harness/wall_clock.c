/* An LD_PRELOAD library that lets a test adjust the wall clock.

   The first eight bytes of the file $TENURE_FAULTS_WALL_CLOCK hold the wall clock offset in nanoseconds. Other clocks
   are unaffected, as with `date -s` or an NTP step. The next eight bytes hold the simulated suspend time, which
   CLOCK_BOOTTIME includes and CLOCK_MONOTONIC does not. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND INT64_C(1000000000)

typedef int (*Reader)(clockid_t, struct timespec *);

static _Atomic int64_t right[2]; /* zero offsets, if there is no file */
static _Atomic int64_t *wrong_by = right;
static Reader of_libc;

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
        int64_t now = out->tv_sec * SECOND + out->tv_nsec + wrong_by[clock == CLOCK_BOOTTIME];
        out->tv_sec = now / SECOND;
        out->tv_nsec = now % SECOND;
    }
    return failed;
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
