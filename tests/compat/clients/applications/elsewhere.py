"""A pytest plugin that redirects suites to the port in APPLICATIONS_PORT, and blocks the rest."""

import multiprocessing
import os
import socket

import pytest
import redis

PORT = int(os.environ["APPLICATIONS_PORT"])
# Where the suites expect their servers.
WRITTEN_PORTS = (6379, 7379)

plain_connect = socket.socket.connect


def connect(self, address):
    if self.family != socket.AF_INET or address[1] not in WRITTEN_PORTS:
        raise ConnectionRefusedError(f"no server of this run is at {address}")
    return plain_connect(self, ("127.0.0.1", PORT))


socket.socket.connect = connect


def pytest_unconfigure():
    """Python would wait forever for the workers that a failed test leaves running."""
    for child in multiprocessing.active_children():
        child.kill()


@pytest.fixture
def redis_basic():
    """Replaces the fixture of limits, which starts a container."""
    with redis.Redis() as client:
        client.flushall()
        yield client
