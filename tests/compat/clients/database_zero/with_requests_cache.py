"""requests-cache: a page is fetched once for two sessions, and again after clear()."""

import threading
import uuid
from collections.abc import Callable
from wsgiref.simple_server import make_server

import redis
from requests_cache import CachedSession, RedisCache

from common import CONSUMER_URL, NUMBERS, PRODUCER_URL, expect


def unique_page(_: dict[str, object], start_response: Callable[..., object]) -> list[bytes]:
    start_response("200 OK", [])
    return [uuid.uuid4().bytes]


def pages(session: CachedSession) -> set[bytes]:
    session.trust_env = False
    return {session.get(f"http://127.0.0.1:{server.server_port}/{n}").content for n in NUMBERS}


server = make_server("127.0.0.1", 0, unique_page)
threading.Thread(target=server.serve_forever, daemon=True).start()
one, other = (
    CachedSession(backend=RedisCache(connection=redis.from_url(url)), expire_after=600)
    for url in (PRODUCER_URL, CONSUMER_URL)
)
fetched = pages(one)
expect(pages(other), fetched)
expect(len(other.cache.responses), len(NUMBERS))
other.cache.clear()
expect(pages(one) & fetched, set())
