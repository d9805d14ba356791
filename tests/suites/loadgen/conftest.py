import pytest

from tests.harness.nodes import redis_server


@pytest.fixture
def redis():
    with redis_server() as server:
        yield server
