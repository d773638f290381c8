// Moves the wall clock of a process by the seconds in the file that CLOCK_OFFSET_FILE names.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t id, struct timespec *now) {
    int failed = syscall(SYS_clock_gettime, id, now);
    int file = failed || id != CLOCK_REALTIME ? -1 : open(getenv("CLOCK_OFFSET_FILE"), O_RDONLY);
    if (file >= 0) {
        char text[32] = "";
        if (read(file, text, sizeof text - 1) > 0) now->tv_sec += atol(text);
        close(file);
    }
    return failed;
}
