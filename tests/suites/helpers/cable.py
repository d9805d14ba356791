#!/usr/bin/env python3
"""Emulates a lossy link between two network interfaces, until it is killed.

Forwards every frame in both directions with delay and loss, since the kernels of our machines have
no netem. Both interfaces are ends of veth pairs that belong to no bridge. Checksum and segmentation
offloads are passed on, in the virtio-net header that the kernel puts in front of each frame.

    cable.py ONE OTHER --delay-ms 5 --jitter-ms 5 --loss-percent 1 --seed 7

Frames keep their order in each direction, except that 1 % are delayed by 10 ms more. Prints
"carries" once it is forwarding.
"""

import argparse
import contextlib
import heapq
import random
import select
import socket
import time

SOL_PACKET, PACKET_VNET_HDR, PACKET_IGNORE_OUTGOING = 263, 15, 23
ETH_P_ALL = 3
# A frame of 64 KiB with its header, and the virtio-net header of 10 bytes in front of it.
FRAME_BYTES_MAX = 66_000
# The queue length in each direction. Further frames are dropped.
FRAMES_MAX = 2000


def end(interface):
    """A socket for everything that the interface receives, and for sending there."""
    raw = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
    raw.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    raw.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)
    raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8 << 20)
    raw.bind((interface, 0))
    raw.setblocking(False)
    return raw


class Way:
    """The frames in flight in one direction."""

    def __init__(self, source, sink, options, chance):
        self.source, self.sink, self.options, self.chance = source, sink, options, chance
        self.frames, self.number, self.last = [], 0, 0.0

    def take(self, now):
        """Queues the frames that have arrived."""
        while True:
            try:
                frame = self.source.recv(FRAME_BYTES_MAX)
            except BlockingIOError:
                return
            lost = self.chance.random() * 100 < self.options.loss_percent
            if lost or len(self.frames) >= FRAMES_MAX:
                continue
            wait = self.options.delay_ms + self.chance.random() * self.options.jitter_ms
            due = max(self.last, now + wait / 1000)
            if self.chance.random() < 0.01:
                due += 0.010
            else:
                self.last = due
            self.number += 1
            heapq.heappush(self.frames, (due, self.number, frame))

    def give(self, now):
        """Sends the frames that are due."""
        while self.frames and self.frames[0][0] <= now:
            # If the other end is down or its queue is full, the frame is lost.
            with contextlib.suppress(OSError):
                self.sink.send(heapq.heappop(self.frames)[2])


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("interfaces", nargs=2)
    parser.add_argument("--delay-ms", type=float, default=5)
    parser.add_argument("--jitter-ms", type=float, default=5)
    parser.add_argument("--loss-percent", type=float, default=1)
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    one, other = (end(interface) for interface in options.interfaces)
    chance = random.Random(options.seed)
    ways = [Way(one, other, options, chance), Way(other, one, options, chance)]
    print("carries", flush=True)
    while True:
        dues = [way.frames[0][0] for way in ways if way.frames]
        wait = max(0.0, min(dues) - time.monotonic()) if dues else None
        select.select([one, other], [], [], wait)
        now = time.monotonic()
        for way in ways:
            way.take(now)
            way.give(now)


if __name__ == "__main__":
    main()
