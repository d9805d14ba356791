"""Valkey GLIDE's standalone client: commands, a transaction and a script on several keys."""

import asyncio
from urllib.parse import urlsplit

import glide

from common import NUMBERS, PRODUCER_URL, SECONDS_MAX, expect

SWAP = """local first, second = unpack(redis.call('MGET', KEYS[1], KEYS[2]))
return redis.call('MSET', KEYS[1], second, KEYS[2], first)"""


async def main() -> None:
    address = glide.NodeAddress("127.0.0.1", urlsplit(PRODUCER_URL).port)
    client = await glide.GlideClient.create(
        glide.GlideClientConfiguration([address], request_timeout=SECONDS_MAX * 1000)
    )
    expect(await client.mset({"a": "10", "b": "0"}), "OK")
    expect(await client.watch(["a", "b"]), "OK")
    transfer = glide.Batch(is_atomic=True).decrby("a", 3).incrby("b", 3)
    expect(await client.exec(transfer, raise_on_error=True), [7, 3])
    await client.invoke_script(glide.Script(SWAP), keys=["a", "b"])
    expect(await client.mget(["a", "b"]), [b"3", b"7"])
    counts = await asyncio.gather(*(client.incr("count") for _ in NUMBERS))
    expect(sorted(counts), [number + 1 for number in NUMBERS])
    await client.close()


asyncio.run(main())
