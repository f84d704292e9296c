/* The parts that slow_fsync.c and slow_network.c share. */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <sched.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

/* The contents of a counters file, which delays.rs reads while the tool runs. */
struct counters {
    uint64_t process_id;
    /* The number of delayed calls, or of delayed bytes. */
    uint64_t delayed;
    /* The number of files opened with O_SYNC or O_DSYNC. */
    uint64_t synchronous_opens;
};

#define NEVER INT64_MAX

static volatile struct counters *map_counters(const char *path) {
    int file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0644);
    if (file < 0 || ftruncate(file, sizeof(struct counters)) < 0) err(1, "cannot create %s", path);

    void *counters = mmap(nullptr, sizeof(struct counters), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (counters == MAP_FAILED) err(1, "cannot map %s", path);

    close(file);
    return counters;
}

static int64_t parse_number(const char *text) {
    char *end;
    long long number = strtoll(text, &end, 10);
    if (end == text || *end || number < 0) errx(2, "expected a number, but got %s", text);
    return number;
}

/* Makes this process wake on time while the brokers use all cores. The real-time priority needs CAP_SYS_NICE. */
static void request_punctual_wakeups(void) {
    prctl(PR_SET_TIMERSLACK, 1);

    struct sched_param priority = {.sched_priority = 1};
    if (sched_setscheduler(0, SCHED_FIFO, &priority) < 0) warn("delays may be longer under load: no real-time priority");
}

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * INT64_C(1000000000) + now.tv_nsec;
}

/* Fills `timeout` with the time until `due_ns` and returns it, or returns nullptr if `due_ns` is NEVER. */
static struct timespec *timeout_until(int64_t due_ns, struct timespec *timeout) {
    if (due_ns == NEVER) return nullptr;

    int64_t left_ns = due_ns - now_ns();
    if (left_ns < 0) left_ns = 0;
    *timeout = (struct timespec){left_ns / 1000000000, left_ns % 1000000000};
    return timeout;
}
