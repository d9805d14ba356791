"""A pytest plugin that gives arq's suite the server of this run instead of a Docker container.

The suite's conftest.py imports `testcontainers.redis`, and gets this module.
"""

import contextlib
import sys


class RedisContainer(contextlib.AbstractContextManager["RedisContainer"]):
    # elsewhere.py redirects this port.
    port = 6379

    def __init__(self, image: str) -> None:
        pass

    def __exit__(self, *exception: object) -> None:
        pass

    def get_container_host_ip(self) -> str:
        return "127.0.0.1"

    def get_exposed_port(self, port: int) -> int:
        return port


sys.modules["testcontainers.redis"] = sys.modules[__name__]
