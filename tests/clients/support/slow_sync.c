/* Delays each fsync of the process that preloads this library, while the file named by SLOW_SYNC_SWITCH exists. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

constexpr long DELAY_NANOSECONDS = 5'000'000;

static int call_delayed(const char *name, int descriptor) {
    const char *path = getenv("SLOW_SYNC_SWITCH");
    if (path != nullptr && access(path, F_OK) == 0) {
        nanosleep(&(struct timespec){.tv_nsec = DELAY_NANOSECONDS}, nullptr);
    }

    int (*next)(int) = dlsym(RTLD_NEXT, name);
    return next(descriptor);
}

int fsync(int descriptor) { return call_delayed("fsync", descriptor); }

int fdatasync(int descriptor) { return call_delayed("fdatasync", descriptor); }

int syncfs(int descriptor) { return call_delayed("syncfs", descriptor); }
