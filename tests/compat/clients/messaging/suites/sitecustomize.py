"""Directs a suite and its child processes to a port and a database, and blocks the rest.

Python imports this module at startup. The port is in APPLICATIONS_PORT (see elsewhere.py), and the
database in APPLICATIONS_DATABASE.
"""

import os
import socket
from typing import Any

import elsewhere  # noqa: F401
import redis.asyncio.connection
import redis.connection

DATABASE = int(os.environ["APPLICATIONS_DATABASE"])
WALRUS_DATABASE = 15

plain_getaddrinfo = socket.getaddrinfo


def getaddrinfo(host: str, *arguments: Any, **options: Any) -> Any:
    if host not in ("localhost", "127.0.0.1"):
        raise socket.gaierror(socket.EAI_NONAME, f"no server of this run is at {host}")
    return plain_getaddrinfo("127.0.0.1", *arguments, **options)


def direct_database(connection: Any, database: int) -> None:
    # RQ's suite starts at database 4, and one of its tests also needs the next. Most others use 0.
    connection.directed_db = DATABASE + (0 if database == WALRUS_DATABASE else database % 4)


socket.getaddrinfo = getaddrinfo
for module in (redis.connection, redis.asyncio.connection):
    module.AbstractConnection.db = property(lambda self: self.directed_db, direct_database)
