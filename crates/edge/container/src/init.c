// The first program in a container: `init supervise|replace PROGRAM [ARG]...`.
//
// It uses no C library, so that it runs in any image. `supervise` runs the program as a child,
// forwards signals to it and reaps orphans. `replace` executes the program in this process.
// Descriptor 3 is a socket to Synod, whose protocol init.rs describes.

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/syscall.h>

enum { CONTROL = 3, PATH_BYTES = 4096 };
enum { SET_FD = 2, CLOSE_ON_EXEC = 1, SET_DEATH_SIGNAL = 1, NO_HANG = 1, UNTIL_EXEC = 0x4000 };
enum { WORKING_DIRECTORY = -100, PATH_ONLY = 0x200000 };
// Landlock's system calls and constants, which older headers lack.
enum { CREATE_RULESET = 444, ADD_RULE = 445, RESTRICT_SELF = 446 };
enum { GET_VERSION = 1, PATH_BENEATH = 1, REFER = 1 << 13, RESOLVE_UNIX = 1 << 16, UNIX_ABI = 9 };

// Makes a system call. Returns a negative errno on failure.
long system_call(long number, long a, long b, long c, long d);
#define call(name, a, b, c, d) system_call(SYS_##name, (long)(a), (long)(b), (long)(c), (long)(d))

#if defined(__x86_64__)
__asm__(".text\n.global _start\n_start: mov %rsp, %rdi\n call start\n"
        "system_call: mov %rdi, %rax\n mov %rsi, %rdi\n mov %rdx, %rsi\n mov %rcx, %rdx\n"
        " mov %r8, %r10\n syscall\n ret\n");
#elif defined(__aarch64__)
__asm__(".text\n.balign 4\n.global _start\n_start: mov x0, sp\n bl start\n"
        "system_call: mov x8, x0\n mov x0, x1\n mov x1, x2\n mov x2, x3\n mov x3, x4\n"
        " svc 0\n ret\n");
#endif

static _Noreturn void quit(int code) {
    for (;;) call(exit_group, code, 0, 0, 0);
}

static void send_byte(unsigned char byte) { call(write, CONTROL, &byte, 1, 0); }

static int receive_byte(void) {
    char byte;
    return call(read, CONTROL, &byte, 1, 0) == 1;
}

static _Noreturn void fail(long error) {
    send_byte(-error);
    quit(127);
}

static void block_signals(unsigned long mask) { call(rt_sigprocmask, SIG_SETMASK, &mask, 0, 8); }

static const char *search_path(char **environment) {
    for (; *environment; environment++) {
        int length = 0;
        while (length < 5 && (*environment)[length] == "PATH="[length]) length++;
        if (length == 5) return *environment + length;
    }
    return "";
}

static _Noreturn void execute(char **args, char **environment) {
    for (const char *name = args[0]; *name; name++)
        if (*name == '/') fail(call(execve, args[0], args, environment, 0));
    long error = -ENOENT;
    for (const char *next = search_path(environment); *next; next += *next == ':') {
        // The kernel rejects a path that is long enough to be truncated here.
        char path[PATH_BYTES + 2];
        int length = 0;
        for (; *next && *next != ':'; next++)
            if (length < PATH_BYTES) path[length++] = *next;
        if (length > 0) path[length++] = '/';
        for (const char *name = args[0]; *name && length < PATH_BYTES;) path[length++] = *name++;
        path[length] = 0;
        long result = call(execve, path, args, environment, 0);
        if (result != -ENOENT && result != -ENOTDIR) error = result;
    }
    fail(error);
}

static long open_file(const char *path, int flags) {
    return call(openat, WORKING_DIRECTORY, path, flags, 0);
}

static long allow(long ruleset, const char *path, int flags, unsigned long access) {
    long file = open_file(path, PATH_ONLY | flags);
    if (file < 0) return file;
    unsigned long rule[] = {access, file};
    long result = system_call(ADD_RULE, ruleset, PATH_BENEATH, (long)rule, 0);
    call(close, file, 0, 0, 0);
    return result;
}

// Allows the sockets at the path that follows `fields` other fields in each line. Closes `list`.
static void allow_listed(long ruleset, long list, int fields, int flags) {
    char chunk[PATH_BYTES], path[PATH_BYTES], previous = ' ';
    int field = 0, length = 0;
    for (long count; (count = call(read, list, chunk, sizeof chunk, 0)) > 0;) {
        for (char *next = chunk; next < chunk + count; previous = *next++) {
            field += previous == ' ' && *next != ' ';
            if (*next != '\n') {
                if (field > fields && length < PATH_BYTES - 1) path[length++] = *next;
                continue;
            }
            path[length] = 0;
            // A path that is gone needs no rule.
            if (length > 0) allow(ruleset, path, flags, RESOLVE_UNIX);
            field = length = 0;
            *next = ' ';
        }
    }
    call(close, list, 0, 0, 0);
}

// Refuses the unix sockets that neither this process nor its descendants create, if the container
// has a list of exceptions and the kernel can do so.
static void confine_sockets(void) {
    long list = open_file("/dev/init.sockets", O_RDONLY);
    if (list == -ENOENT) return;
    if (list < 0) fail(list);
    if (system_call(CREATE_RULESET, 0, 0, GET_VERSION, 0) < UNIX_ABI) {
        call(close, list, 0, 0, 0);
        return;
    }
    // Any ruleset denies moving a file to another directory, unless it has a rule for that.
    unsigned long handled = REFER | RESOLVE_UNIX;
    long ruleset = system_call(CREATE_RULESET, (long)&handled, sizeof handled, 0, 0);
    long result = ruleset < 0 ? ruleset : allow(ruleset, "/", 0, REFER);
    allow_listed(ruleset, list, 0, 0);
    // A probe has its own ruleset, and needs the sockets that the program has bound.
    allow_listed(ruleset, open_file("/proc/net/unix", O_RDONLY), 7, O_NOFOLLOW);
    if (result == 0) result = system_call(RESTRICT_SELF, ruleset, 0, 0, 0);
    if (result < 0) fail(result);
    call(close, ruleset, 0, 0, 0);
}

// Returns the wait status of `child`.
static int supervise(long child, int signals) {
    int status = 0, waits_for_all = 0;
    for (;;) {
        struct pollfd events[] = {{CONTROL, POLLIN, 0}, {signals, POLLIN, 0}};
        call(ppoll, events, 2, 0, 0);
        if (events[0].revents && !(waits_for_all = receive_byte())) {
            if (child) call(kill, -child, SIGKILL, 0, 0);
            return SIGKILL;
        }
        // A `signalfd_siginfo`, which starts with the signal's number.
        unsigned info[32];
        if (!events[1].revents || call(read, signals, info, sizeof info, 0) < 0) continue;
        if (child && info[0] != SIGCHLD) call(kill, child, info[0], 0, 0);
        long pid;
        for (int reaped; (pid = call(wait4, -1, &reaped, NO_HANG, 0)) > 0;) {
            if (pid != child) continue;
            status = reaped;
            child = 0;
        }
        if (!child && (!waits_for_all || pid == -ECHILD)) return status;
    }
}

// The stack holds the number of arguments, the arguments, and the environment.
_Noreturn void start(long *stack) {
    char **args = (char **)(stack + 1), **environment = args + stack[0] + 1;
    if (stack[0] < 3) quit(2);
    call(fcntl, CONTROL, SET_FD, CLOSE_ON_EXEC, 0);
    send_byte(0);
    if (!receive_byte()) quit(1);
    confine_sockets();
    if (args[1][0] == 'r') {
        call(prctl, SET_DEATH_SIGNAL, SIGKILL, 0, 0);
        execute(args + 2, environment);
    }

    unsigned long all = ~0UL;
    block_signals(all);
    long signals = call(signalfd4, -1, &all, 8, 0);
    if (signals < 0) fail(signals);
    // This is `fork`, except that the parent waits for the child's exec or exit.
    long child = call(clone, UNTIL_EXEC | SIGCHLD, 0, 0, 0);
    if (child < 0) fail(child);
    if (child == 0) {
        call(close, signals, 0, 0, 0);
        call(setpgid, 0, 0, 0, 0);
        block_signals(0);
        execute(args + 2, environment);
    }
    send_byte(0);

    int status = supervise(child, signals), signal = status & 0x7f;
    send_byte(signal);
    quit(signal ? 128 + signal : status >> 8);
}
