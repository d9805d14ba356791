"""The servers that all tests of this folder share."""

import contextlib
from collections.abc import Iterator

import pytest

from tests.harness.nodes import cluster
from tests.harness.project import PICCOLO
from tests.harness.s3 import s3_server
from tests.suites.backup_storage.commands import VALUE, Setup


@pytest.fixture(scope="package")
def servers() -> Iterator[Setup]:
    with (
        cluster(PICCOLO, 1, ["--shards=1"]) as [node],
        s3_server() as s3,
        contextlib.closing(node.connect()) as client,
    ):
        yield Setup(s3, f"127.0.0.1:{node.port}", client)


@pytest.fixture
def it(servers: Setup) -> Setup:
    servers.client.call("SET", "k", VALUE)
    return servers
