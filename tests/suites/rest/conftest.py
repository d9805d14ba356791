"""One cluster, shared by all tests that do not disrupt it, and flushed before each."""

import pytest

from tests.suites.rest.gateway import Gateway, cluster


@pytest.fixture(scope="session")
def members():
    with cluster(2, "--replicas=1") as members:
        yield members


@pytest.fixture
def node(members):
    members[0].connect().call("FLUSHALL")
    return members[0]


@pytest.fixture
def rest(node):
    with Gateway(node, token="secret") as rest:
        yield rest
