/* Mutexes, condition variables, semaphores and futexes. A thread that has to wait lets the others run. */

#include "scheduler.h"

#include <limits.h>
#include <linux/futex.h>
#include <semaphore.h>
#include <stdarg.h>
#include <sys/random.h>
#include <sys/syscall.h>

#define EARLIEST_WALL_CLOCK_S 1000000000 /* no simulated monotonic clock gets this far */

static int mutex_waiters;

EXPORTED int pthread_mutex_trylock(pthread_mutex_t *mutex) {
    int error = REAL(pthread_mutex_trylock)(mutex);
    if (!error)
        current_thread->held_mutexes++;
    return error;
}

EXPORTED int pthread_mutex_lock(pthread_mutex_t *mutex) {
    while (pthread_mutex_trylock(mutex) == EBUSY) {
        mutex_waiters++;
        block(mutex, NEVER);
        mutex_waiters--;
    }
    return 0;
}

EXPORTED int pthread_mutex_unlock(pthread_mutex_t *mutex) {
    current_thread->held_mutexes--;
    if (mutex_waiters)
        wake_all(mutex);
    return REAL(pthread_mutex_unlock)(mutex);
}

static int wait_for_condition(pthread_cond_t *condition, pthread_mutex_t *mutex, Nanoseconds deadline) {
    pthread_mutex_unlock(mutex);
    bool was_woken = block(condition, deadline);
    pthread_mutex_lock(mutex);
    return was_woken ? 0 : ETIMEDOUT;
}

EXPORTED int pthread_cond_wait(pthread_cond_t *condition, pthread_mutex_t *mutex) {
    return wait_for_condition(condition, mutex, NEVER);
}

EXPORTED int pthread_cond_clockwait(pthread_cond_t *condition, pthread_mutex_t *mutex, clockid_t clock,
                                    const struct timespec *time) {
    return wait_for_condition(condition, mutex, deadline_at(clock, time));
}

/* A condition variable does not reveal its clock, but the size of the deadline does. */
EXPORTED int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *time) {
    clockid_t clock = time->tv_sec > EARLIEST_WALL_CLOCK_S ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    return wait_for_condition(condition, mutex, deadline_at(clock, time));
}

EXPORTED int pthread_cond_signal(pthread_cond_t *condition) {
    wake(condition, 1);
    return 0;
}

EXPORTED int pthread_cond_broadcast(pthread_cond_t *condition) {
    wake_all(condition);
    return 0;
}

static int wait_for_semaphore(sem_t *semaphore, Nanoseconds deadline) {
    while (sem_trywait(semaphore) != 0) {
        if (world.now >= deadline)
            return fail_with(ETIMEDOUT);
        block(semaphore, deadline);
    }
    return 0;
}

EXPORTED int sem_wait(sem_t *semaphore) {
    return wait_for_semaphore(semaphore, NEVER);
}

EXPORTED int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *time) {
    return wait_for_semaphore(semaphore, deadline_at(clock, time));
}

EXPORTED int sem_timedwait(sem_t *semaphore, const struct timespec *time) {
    return wait_for_semaphore(semaphore, deadline_at(CLOCK_REALTIME, time));
}

EXPORTED int sem_post(sem_t *semaphore) {
    wake_all(semaphore);
    return REAL(sem_post)(semaphore);
}

static Nanoseconds futex_deadline(int operation, const struct timespec *timeout) {
    if (!timeout)
        return NEVER;
    if ((operation & FUTEX_CMD_MASK) == FUTEX_WAIT)
        return deadline_after(to_nanoseconds(timeout));
    return deadline_at(operation & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC, timeout);
}

static long futex(uint32_t *word, int operation, uint32_t value, const struct timespec *timeout) {
    int command = operation & FUTEX_CMD_MASK;
    spend_time();
    if (command == FUTEX_WAKE)
        return wake(word, MIN(value, INT_MAX));
    if (command != FUTEX_WAIT && command != FUTEX_WAIT_BITSET)
        give_up("this futex operation is not simulated");
    if (*word != value)
        return fail_with(EAGAIN);
    return block(word, futex_deadline(operation, timeout)) ? 0 : fail_with(ETIMEDOUT);
}

/* The C library has no function for futexes, so programs reach them through `syscall`. */
EXPORTED long syscall(long number, ...) {
    long arguments[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++)
        arguments[i] = va_arg(list, long);
    va_end(list);
    switch (number) {
    case SYS_futex:
        return futex((uint32_t *)arguments[0], arguments[1], arguments[2], (struct timespec *)arguments[3]);
    case SYS_getrandom:
        return getrandom((void *)arguments[0], arguments[1], 0);
    case SYS_gettid:
        return getpid() + current_thread->id;
    default:
        return REAL(syscall)(number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4], arguments[5]);
    }
}
