/* Preloaded by `--disturb=disk`: blocks fdatasync during the first 0.7 s of every two seconds. */
#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define STALL_NS 700000000

static void stall(void) {
    struct timespec until;
    syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &until); /* another preloaded library may shift the clocks */
    if (until.tv_sec % 2 != 0 || until.tv_nsec >= STALL_NS) return;
    until.tv_nsec = STALL_NS;
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL) == EINTR) continue;
}

int fdatasync(int descriptor) {
    stall();
    return (int)syscall(SYS_fdatasync, descriptor);
}
