// Forwards IPv4 packets between TUN devices after a fixed delay, since not every kernel has netem.
// It is in C because it shares the cores with the servers that are measured.
//
//   router DELAY_MICROS DESCRIPTOR...
//
// The nth descriptor, which must not block, belongs to the host whose address ends in n.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <poll.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

// network.py defines PACKET_BYTES_MAX, the devices' MTU.
#define DEVICES_MAX 254
// Further packets wait in their device's queue.
#define IN_FLIGHT_MAX 4096
#define IPV4_HEADER_BYTES 20
#define NANOS_PER_SECOND 1000000000

struct packet {
    int64_t arrival_nanos;
    int destination;
    ssize_t size;
    uint8_t data[PACKET_BYTES_MAX];
};

// All packets have the same delay, so this ring is ordered by arrival.
static struct packet in_flight[IN_FLIGHT_MAX];
static int oldest, in_flight_count;
static struct pollfd devices[DEVICES_MAX];
static int device_count;

static int64_t clock_nanos(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * NANOS_PER_SECOND + now.tv_nsec;
}

static void receive(int device, int64_t delay_nanos) {
    while (in_flight_count < IN_FLIGHT_MAX) {
        struct packet *packet = &in_flight[(oldest + in_flight_count) % IN_FLIGHT_MAX];
        packet->size = read(device, packet->data, sizeof packet->data);
        if (packet->size < 0 && errno == EAGAIN) return;
        if (packet->size < 0) err(1, "read");
        // The kernel also sends IPv6 router solicitations.
        if (packet->size < IPV4_HEADER_BYTES || (packet->data[0] & 0xf0) != 0x40) continue;
        int host = packet->data[IPV4_HEADER_BYTES - 1];
        if (host == 0 || host > device_count) continue;
        packet->destination = devices[host - 1].fd;
        packet->arrival_nanos = clock_nanos() + delay_nanos;
        in_flight_count++;
    }
}

// Returns the time until the next packet arrives.
static struct timespec deliver(void) {
    while (in_flight_count > 0) {
        const struct packet *packet = &in_flight[oldest];
        int64_t left = packet->arrival_nanos - clock_nanos();
        if (left > 0) return (struct timespec){left / NANOS_PER_SECOND, left % NANOS_PER_SECOND};
        if (write(packet->destination, packet->data, packet->size) < 0) err(1, "write");
        oldest = (oldest + 1) % IN_FLIGHT_MAX;
        in_flight_count--;
    }
    return (struct timespec){.tv_sec = 60};
}

int main(int count, char **words) {
    device_count = count - 2;
    if (device_count < 1 || device_count > DEVICES_MAX)
        errx(2, "usage: router DELAY_MICROS DESCRIPTOR...");
    int64_t delay_nanos = atoll(words[1]) * 1000;
    for (int at = 0; at < device_count; at++)
        devices[at] = (struct pollfd){.fd = atoi(words[at + 2]), .events = POLLIN};
    // By default a timer may be 50 us late.
    if (prctl(PR_SET_TIMERSLACK, 1UL)) err(1, "prctl");
    for (;;) {
        struct timespec timeout = deliver();
        if (ppoll(devices, device_count, &timeout, NULL) < 0 && errno != EINTR) err(1, "ppoll");
        for (int at = 0; at < device_count; at++)
            if (devices[at].revents) receive(devices[at].fd, delay_nanos);
    }
}
