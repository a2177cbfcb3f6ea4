/* With this library in LD_PRELOAD, a sync lasts at least a random 2 to 5 ms, like one to a disk
   that is attached over a network. */

#define _GNU_SOURCE
#include <stdint.h>
#include <sys/random.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int64_t now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

static int delayed(long system_call, int file) {
    uint32_t chance;
    if (getrandom(&chance, sizeof chance, 0) < 0) return -1;
    int64_t end_us = now_us() + 2000 + chance % 3000;
    if (syscall(system_call, file) < 0) return -1;
    for (int64_t left_us; (left_us = end_us - now_us()) > 0;) usleep(left_us);
    return 0;
}

int fsync(int file) { return delayed(SYS_fsync, file); }

int fdatasync(int file) { return delayed(SYS_fdatasync, file); }
