// For LD_PRELOAD: delays, blocks or fails a node's fsyncs, blocks its writes, and shifts its clock.
// preload.py changes the settings while the node runs, and reads the counters.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <link.h>
#include <stdint.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define NANOS_PER_SECOND 1000000000
#define HANG_POLL_MICROS 20000

// A setting that is off at 0, and the number of calls that it has affected.
struct control {
    _Atomic int64_t value, calls;
};

// The contents of CONTROLS_PATH, as in preload.py.
static struct {
    struct control fsync_millis_min, fsync_hangs, fsync_fails, clock_ahead_seconds;
    struct control save_hangs_at_fsync, write_hangs;
} *controls;

static int64_t apply(struct control *control) {
    int64_t value = control->value;
    if (value) control->calls++;
    return value;
}

// Counts the fsyncs of the thread that saves the RDB file, and blocks the chosen one.
static void hold_save(void) {
    struct control *control = &controls->save_hangs_at_fsync;
    char name[16] = "";
    if (!control->value || prctl(PR_GET_NAME, name) || strcmp(name, "rdb-save")) return;
    control->calls++;
    while (control->calls == control->value) usleep(HANG_POLL_MICROS);
}

static int sync_file(long number, int descriptor) {
    hold_save();
    while (apply(&controls->fsync_hangs)) usleep(HANG_POLL_MICROS);
    struct timespec end;
    clock_gettime(CLOCK_MONOTONIC, &end);
    int64_t nanos = end.tv_nsec + apply(&controls->fsync_millis_min) * 1000000;
    end.tv_sec += nanos / NANOS_PER_SECOND;
    end.tv_nsec = nanos % NANOS_PER_SECOND;
    int result = -1;
    if (apply(&controls->fsync_fails)) errno = EIO;
    else result = (int)syscall(number, descriptor);
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR) {}
    return result;
}

int fsync(int descriptor) { return sync_file(SYS_fsync, descriptor); }

int fdatasync(int descriptor) { return sync_file(SYS_fdatasync, descriptor); }

// The WAL is written with this call.
ssize_t pwrite64(int descriptor, const void *bytes, size_t count, off64_t offset) {
    while (apply(&controls->write_hangs)) usleep(HANG_POLL_MICROS);
    return syscall(SYS_pwrite64, descriptor, bytes, count, offset);
}

static int read_clock(clockid_t clock, struct timespec *reading) {
    if (clock_gettime(clock, reading)) return -errno;
    if (clock == CLOCK_REALTIME) reading->tv_sec += apply(&controls->clock_ahead_seconds);
    return 0;
}

__attribute__((constructor)) static void install(void) {
    int file = open(CONTROLS_PATH, O_RDWR);
    controls = mmap(NULL, sizeof *controls, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (controls == MAP_FAILED) err(1, "%s", CONTROLS_PATH);
    close(file);
    // rustix calls the vDSO through a pointer of its own, so overriding libc would not reach it.
    // Logs and certificate checks do use libc, and keep the true time.
    if (CLOCK_POINTER_OFFSET) {
        typeof(&read_clock) *pointer = (void *)(_r_debug.r_map->l_addr + CLOCK_POINTER_OFFSET);
        *pointer = read_clock;
    }
}
