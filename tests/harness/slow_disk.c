/* Preloaded into a node, delays its fsync and fdatasync calls.
 *
 * The file that SLOW_DISK_CONTROL names holds the delay in milliseconds, and a text that the path of an
 * affected file contains. It is read again while a call waits, so that a hung disk can recover. */
#define _GNU_SOURCE
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long delay_ms(int fd) {
    FILE *control = fopen(getenv("SLOW_DISK_CONTROL"), "re");
    if (!control) return 0;
    char part[64], link[64], path[PATH_MAX] = "";
    long delay;
    int fields = fscanf(control, "%ld %63s", &delay, part);
    fclose(control);
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return fields == 2 && readlink(link, path, sizeof path - 1) > 0 && strstr(path, part) ? delay : 0;
}

static long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static int delayed(long call, int fd) {
    long start = now_ms(), left;
    while ((left = start + delay_ms(fd) - now_ms()) > 0) usleep(1000 * (left < 100 ? left : 100));
    return syscall(call, fd);
}

int fsync(int fd) { return delayed(SYS_fsync, fd); }
int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }
