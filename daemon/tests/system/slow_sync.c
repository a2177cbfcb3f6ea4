/* Preloaded into a gateway: while the file SLOW_SYNC_FILE exists, each sync of the Raft log takes 500 ms longer.
   While HUNG_SYNC_FILE exists, none ends. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int fdatasync(int descriptor) {
    const char *file = getenv("SLOW_SYNC_FILE");
    struct timespec left = {0, 500000000};
    if (file && access(file, F_OK) == 0) {
        while (nanosleep(&left, &left) != 0) {
        }
    }
    const char *hung = getenv("HUNG_SYNC_FILE");
    while (hung && access(hung, F_OK) == 0) {
        usleep(20000);
    }
    return (int)syscall(SYS_fdatasync, descriptor);
}
