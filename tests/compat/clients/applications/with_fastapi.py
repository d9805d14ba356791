"""slowapi refuses the fourth request, and fastapi-cache2 clears one namespace. Takes a port."""

import asyncio
import sys
import uuid

import httpx
import redis.asyncio
from fastapi import FastAPI, Request
from fastapi_cache.backends.redis import RedisBackend
from slowapi import Limiter

URL = f"redis://127.0.0.1:{sys.argv[1]}"
USER = uuid.uuid4().hex

app, limiter = FastAPI(), Limiter(key_func=lambda: USER, storage_uri=URL)


@app.get("/")
@limiter.limit("3/hour")
async def home(request: Request):
    return request.method


async def main():
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://app") as web:
        codes = [(await web.get("/")).status_code for _ in range(5)]
    assert codes == [200, 200, 200, 429, 429], codes

    async with redis.asyncio.from_url(URL) as client:
        cache, keys = RedisBackend(client), [f"{USER}:a", f"{USER}:b", f"other:{USER}"]
        for key in keys:
            await cache.set(key, b"page", 600)
        await cache.clear(namespace=USER)
        assert [await cache.get(key) for key in keys] == [None, None, b"page"]


asyncio.run(main())
