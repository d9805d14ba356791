// Forwards IPv4 packets between TUN devices after a delay, since not every kernel has netem.
// It is in C because it shares the cores with the servers that are measured.
//
//   router SHARED_FILE DESCRIPTOR...
//
// The nth descriptor, which must not block, belongs to the host whose address ends in n. Hosts are
// assigned to the zones in turn. The file holds a `struct shared`.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/queue.h>
#include <time.h>
#include <unistd.h>

// network.py defines ZONES, and PACKET_BYTES_MAX, the devices' MTU.
#define DEVICES_MAX 64
// Further packets wait in their device's queue.
#define IN_FLIGHT_MAX 4096
#define IPV4_HEADER_BYTES 20
#define NANOS_PER_SECOND 1000000000

enum { WITHIN_ZONE, BETWEEN_ZONES, PATHS };

// network.py sets the delay and reads the bytes while the router runs.
struct path {
    int64_t delay_nanos;
    int64_t bytes;
};

struct shared {
    struct path paths[PATHS];
    // Bit m of element n drops the packets between devices n and m, so one store cuts off a host.
    uint64_t cuts[DEVICES_MAX];
};

struct packet {
    STAILQ_ENTRY(packet) link;
    int64_t arrival_nanos;
    int destination;
    ssize_t size;
    uint8_t data[PACKET_BYTES_MAX];
};

static volatile struct shared *shared;
static struct packet packets[IN_FLIGHT_MAX];
// All packets of a path have the same delay, so its queue is ordered by arrival.
static STAILQ_HEAD(, packet) in_flight[PATHS], unused;
static struct pollfd devices[DEVICES_MAX];
static int device_count;

static int64_t clock_nanos(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * NANOS_PER_SECOND + now.tv_nsec;
}

static void receive(int source) {
    for (struct packet *packet; (packet = STAILQ_FIRST(&unused));) {
        packet->size = read(devices[source].fd, packet->data, sizeof packet->data);
        if (packet->size < 0 && errno == EAGAIN) return;
        if (packet->size < 0) err(1, "read");
        // The kernel also sends IPv6 router solicitations.
        if (packet->size < IPV4_HEADER_BYTES || (packet->data[0] & 0xf0) != 0x40) continue;
        int host = packet->data[IPV4_HEADER_BYTES - 1];
        if (host == 0 || host > device_count) continue;
        if ((shared->cuts[source] >> (host - 1) | shared->cuts[host - 1] >> source) & 1) continue;
        packet->destination = devices[host - 1].fd;
        int path = source % ZONES == (host - 1) % ZONES ? WITHIN_ZONE : BETWEEN_ZONES;
        packet->arrival_nanos = clock_nanos() + shared->paths[path].delay_nanos;
        shared->paths[path].bytes += packet->size;
        STAILQ_REMOVE_HEAD(&unused, link);
        STAILQ_INSERT_TAIL(&in_flight[path], packet, link);
    }
}

static int64_t next_arrival_nanos(int path) {
    const struct packet *packet = STAILQ_FIRST(&in_flight[path]);
    return packet ? packet->arrival_nanos : INT64_MAX;
}

// Returns the time until the next packet arrives.
static struct timespec deliver(void) {
    for (;;) {
        int path = WITHIN_ZONE;
        if (next_arrival_nanos(BETWEEN_ZONES) < next_arrival_nanos(path)) path = BETWEEN_ZONES;
        struct packet *packet = STAILQ_FIRST(&in_flight[path]);
        if (!packet) return (struct timespec){.tv_sec = 60};
        int64_t left = packet->arrival_nanos - clock_nanos();
        if (left > 0) return (struct timespec){left / NANOS_PER_SECOND, left % NANOS_PER_SECOND};
        if (write(packet->destination, packet->data, packet->size) < 0) err(1, "write");
        STAILQ_REMOVE_HEAD(&in_flight[path], link);
        STAILQ_INSERT_HEAD(&unused, packet, link);
    }
}

int main(int count, char **words) {
    device_count = count - 2;
    if (device_count < 1 || device_count > DEVICES_MAX)
        errx(2, "usage: router SHARED_FILE DESCRIPTOR...");
    int file = open(words[1], O_RDWR);
    if (file < 0) err(1, "%s", words[1]);
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED) err(1, "mmap");
    for (int path = 0; path < PATHS; path++) STAILQ_INIT(&in_flight[path]);
    STAILQ_INIT(&unused);
    for (int at = 0; at < IN_FLIGHT_MAX; at++) STAILQ_INSERT_HEAD(&unused, &packets[at], link);
    for (int at = 0; at < device_count; at++)
        devices[at] = (struct pollfd){.fd = atoi(words[at + 2]), .events = POLLIN};
    // By default a timer may be 50 us late.
    if (prctl(PR_SET_TIMERSLACK, 1UL)) err(1, "prctl");
    for (;;) {
        struct timespec timeout = deliver();
        if (ppoll(devices, device_count, &timeout, NULL) < 0 && errno != EINTR) err(1, "ppoll");
        for (int at = 0; at < device_count; at++)
            if (devices[at].revents) receive(at);
    }
}
