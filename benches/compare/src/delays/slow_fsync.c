/* Runs a program and delays each of its system calls that makes data durable. Needs Linux 5.19.
 *
 *   slow_fsync COUNTERS_FILE DELAY_US parallel|serial PROGRAM [ARGUMENT...]
 *
 * A seccomp filter hands these calls to a supervisor, which lets each one continue after the delay. Unlike a preloaded
 * library, the filter also sees raw system calls. The program keeps this process's id, and the supervisor is its child,
 * so the program's CPU time does not include the supervisor's. */
#include "tool.h"

#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>

#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define RETURN(action) BPF_STMT(BPF_RET | BPF_K, action)
#define ON_CALL(call, action) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1), RETURN(action)
#define DELAY(call) ON_CALL(call, SECCOMP_RET_USER_NOTIF)
#define DISABLE(call) ON_CALL(call, SECCOMP_RET_ERRNO | ENOSYS)
/* Reads the low half of the argument, on a little-endian machine. */
#define DELAY_WITH_FLAGS(call, argument, flags)                                                                        \
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 4), LOAD(args[argument]),                                             \
        BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, flags, 0, 1), RETURN(SECCOMP_RET_USER_NOTIF), RETURN(SECCOMP_RET_ALLOW)

/* Further calls wait in the kernel until there is space, and their delay starts only then. */
enum { WAITING_CALLS_MAX = 4096 };

/* Installs the filter on this process and its future children, and returns the descriptor that receives the calls. */
static int install_filter(void) {
    struct sock_filter rules[] = {
        LOAD(nr),
        DELAY(SYS_fsync),
        DELAY(SYS_fdatasync),
        DELAY(SYS_syncfs),
        DELAY(SYS_sync),
        DELAY_WITH_FLAGS(SYS_msync, 2, MS_SYNC),
        DELAY_WITH_FLAGS(SYS_pwritev2, 5, RWF_DSYNC | RWF_SYNC),
        /* A filter cannot recognise the writes to such a file, so the open is delayed instead. O_SYNC includes O_DSYNC. */
        DELAY_WITH_FLAGS(SYS_openat, 2, O_DSYNC),
#ifdef SYS_open
        DELAY_WITH_FLAGS(SYS_open, 1, O_DSYNC),
#endif
        /* These pass their flags in memory, which a filter cannot read. */
        DISABLE(SYS_openat2),
        DISABLE(SYS_io_setup),
        DISABLE(SYS_io_uring_setup),
        RETURN(SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};

    /* Without WAIT_KILLABLE_RECV, a signal would restart the call and its delay. Go sends such signals all the time.
     * Without SPEC_ALLOW, some kernels would slow the program with mitigations that it does not have otherwise. */
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV | SECCOMP_FILTER_FLAG_SPEC_ALLOW;

    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0) err(1, "cannot set no_new_privs");
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) err(1, "cannot install the seccomp filter, which needs Linux 5.19");
    return listener;
}

static bool is_open(int call) {
#ifdef SYS_open
    if (call == SYS_open) return true;
#endif
    return call == SYS_openat;
}

static void resume(int listener, uint64_t id) {
    struct seccomp_notif_resp response = {.id = id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};

    /* ENOENT means that the caller was killed. */
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response) < 0 && errno != ENOENT) err(1, "cannot resume a call");
}

[[noreturn]] static void supervise(int listener, int64_t delay_ns, bool is_serial, volatile struct counters *counters) {
    /* A ring in the order of arrival, which is also the order of the due times. */
    static struct {
        uint64_t id;
        int64_t due_ns;
    } calls[WAITING_CALLS_MAX];
    uint64_t received = 0;
    uint64_t resumed = 0;
    int64_t last_due_ns = 0;

    for (;;) {
        while (resumed < received && calls[resumed % WAITING_CALLS_MAX].due_ns <= now_ns()) {
            resume(listener, calls[resumed++ % WAITING_CALLS_MAX].id);
        }

        int64_t due_ns = resumed < received ? calls[resumed % WAITING_CALLS_MAX].due_ns : NEVER;
        struct pollfd input = {received - resumed < WAITING_CALLS_MAX ? listener : -1, POLLIN, 0};
        struct timespec timeout;
        if (ppoll(&input, 1, timeout_until(due_ns, &timeout), nullptr) <= 0) continue;

        struct seccomp_notif call = {0};
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) < 0) {
            if (errno == ENOENT || errno == EINTR) continue;
            err(1, "cannot receive a call");
        }

        int64_t start_ns = now_ns();
        if (is_serial && start_ns < last_due_ns) start_ns = last_due_ns;
        last_due_ns = start_ns + delay_ns;

        calls[received % WAITING_CALLS_MAX].id = call.id;
        calls[received % WAITING_CALLS_MAX].due_ns = last_due_ns;
        received++;
        counters->delayed++;
        if (is_open(call.data.nr)) counters->synchronous_opens++;
    }
}

int main(int count, char **arguments) {
    if (count < 5 || (strcmp(arguments[3], "parallel") && strcmp(arguments[3], "serial"))) {
        errx(2, "expected COUNTERS_FILE DELAY_US parallel|serial PROGRAM [ARGUMENT...]");
    }
    int64_t delay_ns = 1000 * parse_number(arguments[2]);
    bool is_serial = !strcmp(arguments[3], "serial");
    volatile struct counters *counters = map_counters(arguments[1]);

    /* The supervisor inherits the filter, and so must never make a call that it delays. */
    int listener = install_filter();
    pid_t program = getpid();
    pid_t supervisor = fork();
    if (supervisor < 0) err(1, "cannot start the supervisor");

    if (supervisor == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (getppid() != program) return 0;

        request_punctual_wakeups();
        supervise(listener, delay_ns, is_serial, counters);
    }

    counters->process_id = supervisor;
    execvp(arguments[4], &arguments[4]);
    err(1, "cannot run %s", arguments[4]);
}
