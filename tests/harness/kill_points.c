/* Runs a command and kills it with SIGKILL just before its n-th file-changing system call.
 *
 *     kill_points N LOG COMMAND [ARGUMENT...]
 *
 * Calls are counted across all threads and child processes, and each is appended to LOG as a line
 * "name<TAB>path". The exit of the command counts as the last call, so that there is a kill point
 * after the last change too. With KILL_POINTS_SEND in the environment, so does each write to a socket.
 * Exits with the command's status, or 128 + its signal.
 *
 * It uses ptrace because LD_PRELOAD misses raw system calls, and strace's `-e inject` counts per
 * thread and per system call and cannot tell a file from a socket. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ptrace.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

enum { TRACER_FAILED = 125 };

/* How a call names the file that it changes. */
enum target { DESCRIPTOR, PATH, PATH_IF_CREATED };

static const struct call {
    unsigned long number;
    const char *name;
    enum target target;
    int argument;
} CALLS[] = {
    {SYS_openat, "create", PATH_IF_CREATED, 1},
    {SYS_write, "write", DESCRIPTOR, 0},
    {SYS_writev, "write", DESCRIPTOR, 0},
    {SYS_pwrite64, "write", DESCRIPTOR, 0},
    {SYS_pwritev, "write", DESCRIPTOR, 0},
    {SYS_sendfile, "write", DESCRIPTOR, 0},
    {SYS_copy_file_range, "write", DESCRIPTOR, 2},
    {SYS_ftruncate, "truncate", DESCRIPTOR, 0},
    {SYS_fallocate, "allocate", DESCRIPTOR, 0},
    {SYS_fsync, "sync", DESCRIPTOR, 0},
    {SYS_fdatasync, "sync", DESCRIPTOR, 0},
    {SYS_fchmod, "chmod", DESCRIPTOR, 0},
    {SYS_fchmodat, "chmod", PATH, 1},
    {SYS_fchown, "chown", DESCRIPTOR, 0},
    {SYS_fchownat, "chown", PATH, 1},
    {SYS_renameat2, "rename", PATH, 3},
    {SYS_linkat, "link", PATH, 3},
    {SYS_symlinkat, "link", PATH, 2},
    {SYS_unlinkat, "remove", PATH, 1},
    {SYS_mkdirat, "mkdir", PATH, 1},
#ifdef SYS_renameat
    {SYS_renameat, "rename", PATH, 3},
#endif
#ifdef SYS_open
    {SYS_open, "create", PATH_IF_CREATED, 0},
    {SYS_chmod, "chmod", PATH, 0},
    {SYS_chown, "chown", PATH, 0},
    {SYS_rename, "rename", PATH, 1},
    {SYS_link, "link", PATH, 1},
    {SYS_symlink, "link", PATH, 1},
    {SYS_unlink, "remove", PATH, 0},
    {SYS_rmdir, "remove", PATH, 0},
    {SYS_mkdir, "mkdir", PATH, 0},
#endif
};

/* Returns 0 for standard streams, sockets, pipes and the like. */
static int path_of_descriptor(pid_t thread, int descriptor, char *path) {
    char link[64];
    struct stat found;
    snprintf(link, sizeof link, "/proc/%d/fd/%d", thread, descriptor);
    if (descriptor <= 2 || stat(link, &found) != 0 || found.st_nlink == 0) return 0;
    if (!S_ISREG(found.st_mode) && !S_ISDIR(found.st_mode)) return 0;
    return readlink(link, path, PATH_MAX - 1) > 0 && path[0] == '/';
}

/* Returns the name of the call if it changes a file, and writes the file's path to `path`. */
static const char *file_change(pid_t thread, const struct __ptrace_syscall_info *info, char *path) {
    for (const struct call *call = CALLS; call < CALLS + sizeof CALLS / sizeof *CALLS; call++) {
        if (call->number != info->entry.nr) continue;
        unsigned long argument = info->entry.args[call->argument];
        if (call->target == DESCRIPTOR) return path_of_descriptor(thread, argument, path) ? call->name : NULL;
        if (call->target == PATH_IF_CREATED && !(info->entry.args[call->argument + 1] & (O_CREAT | O_TRUNC)))
            return NULL;
        struct iovec here = {path, PATH_MAX - 1}, there = {(void *)argument, PATH_MAX - 1};
        process_vm_readv(thread, &here, 1, &there, 1, 0);
        return call->name;
    }
    return NULL;
}

static int is_send(pid_t thread, const struct __ptrace_syscall_info *info) {
    char link[64];
    struct stat found;
    unsigned long call = info->entry.nr;
    if (call != SYS_write && call != SYS_writev && call != SYS_sendto && call != SYS_sendmsg) return 0;
    snprintf(link, sizeof link, "/proc/%d/fd/%d", thread, (int)info->entry.args[0]);
    return info->entry.args[0] > 2 && stat(link, &found) == 0 && S_ISSOCK(found.st_mode);
}

static void fail(const char *what) {
    perror(what);
    exit(TRACER_FAILED);
}

int main(int count, char **words) {
    if (count < 4) return TRACER_FAILED;
    long remaining = atol(words[1]);
    FILE *log = fopen(words[2], "we");
    if (!log) fail(words[2]);
    pid_t command = fork();
    if (command == 0) {
        if (ptrace(PTRACE_TRACEME, 0, 0, 0) != 0) fail("ptrace");
        execvp(words[3], words + 3);
        fail(words[3]);
    }
    int status;
    if (command < 0 || waitpid(command, &status, 0) < 0 || !WIFSTOPPED(status)) return TRACER_FAILED;
    long options = PTRACE_O_TRACESYSGOOD | PTRACE_O_EXITKILL | PTRACE_O_TRACECLONE | PTRACE_O_TRACEFORK |
                   PTRACE_O_TRACEVFORK | PTRACE_O_TRACEEXEC;
    if (ptrace(PTRACE_SETOPTIONS, command, 0, options) != 0) fail("ptrace");
    ptrace(PTRACE_SYSCALL, command, 0, 0);
    int is_killed = 0;
    for (pid_t thread; (thread = waitpid(-1, &status, __WALL)) > 0;) {
        if (!WIFSTOPPED(status)) {
            if (thread == command) return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
            continue;
        }
        if (is_killed) continue;
        long signal = WSTOPSIG(status);
        struct __ptrace_syscall_info info;
        if (signal == (SIGTRAP | 0x80) && ptrace(PTRACE_GET_SYSCALL_INFO, thread, sizeof info, &info) > 0 &&
            info.op == PTRACE_SYSCALL_INFO_ENTRY) {
            char path[PATH_MAX] = "";
            int is_exit = info.entry.nr == SYS_exit_group && thread == command;
            const char *name = is_exit ? "exit" : file_change(thread, &info, path);
            if (!name && getenv("KILL_POINTS_SEND") && is_send(thread, &info)) name = "send";
            if (name) fprintf(log, "%s\t%s\n", name, path);
            if (name && --remaining == 0) {
                is_killed = 1;
                kill(thread, SIGKILL);
                kill(command, SIGKILL);
                continue;
            }
        }
        /* Stops that tracing itself causes are not signals for the command. */
        int is_ours = (signal & 0x7f) == SIGTRAP || signal == SIGSTOP;
        ptrace(PTRACE_SYSCALL, thread, 0, is_ours ? 0 : signal);
    }
    fail("waitpid");
}
