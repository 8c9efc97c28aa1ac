/* Preloaded, it shifts the wall clock by the seconds in the file $SHIFTED_CLOCK_FILE, which may change meanwhile.
   Debian 12's libfaketime breaks Python's time.sleep. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #name)

static const int64_t none;
static const volatile int64_t *shift_s = &none;

__attribute__((constructor)) static void map_shift(void) {
    const char *path = getenv("SHIFTED_CLOCK_FILE");
    int file = path ? open(path, O_RDONLY) : -1;
    if (file < 0) return;
    shift_s = mmap(NULL, sizeof *shift_s, PROT_READ, MAP_SHARED, file, 0);
    if (shift_s == MAP_FAILED) abort();
    close(file);
}

/* A condition variable does not tell its clock, but no monotonic time is as large as 30 years. */
static struct timespec unshifted(const struct timespec *deadline) {
    struct timespec found = *deadline;
    if (found.tv_sec > 1000000000 && found.tv_sec < INT64_MAX / 2) found.tv_sec -= *shift_s;
    return found;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    REAL(clock_gettime);
    int result = real(clock, now);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) now->tv_sec += *shift_s;
    return result;
}

int gettimeofday(struct timeval *now, void *zone) {
    REAL(gettimeofday);
    int result = real(now, zone);
    now->tv_sec += *shift_s;
    return result;
}

int timespec_get(struct timespec *now, int base) {
    return base == TIME_UTC && clock_gettime(CLOCK_REALTIME, now) == 0 ? base : 0;
}

time_t time(time_t *seconds) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (seconds) *seconds = now.tv_sec;
    return now.tv_sec;
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    REAL(pthread_cond_timedwait);
    struct timespec until = unshifted(deadline);
    return real(condition, mutex, &until);
}

int cnd_timedwait(void *condition, void *mutex, const struct timespec *deadline) {
    REAL(cnd_timedwait);
    struct timespec until = unshifted(deadline);
    return real(condition, mutex, &until);
}

int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
    REAL(sem_timedwait);
    struct timespec until = unshifted(deadline);
    return real(semaphore, &until);
}
