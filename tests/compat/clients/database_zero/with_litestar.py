"""Litestar's store: a read renews a key, and delete_all() empties one namespace."""

import asyncio

from litestar.stores.redis import RedisStore

from common import CONSUMER_URL, PRODUCER_URL, expect

KEYS = [f"key{number}" for number in range(500)]


async def main() -> None:
    pages = RedisStore.with_client(PRODUCER_URL, namespace="pages")
    sessions = RedisStore.with_client(PRODUCER_URL, namespace="sessions")
    for key in KEYS:
        await pages.set(key, "page")
    await sessions.set("user", "session", expires_in=600)
    expect(await sessions.get("user", renew_for=6000), b"session")
    assert await sessions.expires_in("user") > 600
    expect({await pages.get(key) for key in KEYS}, {b"page"})
    await RedisStore.with_client(CONSUMER_URL, namespace="pages").delete_all()
    expect({await pages.get(key) for key in KEYS}, {None})
    expect(await sessions.get("user"), b"session")


asyncio.run(main())
