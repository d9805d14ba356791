"""channels-redis: each member of a group receives every message, in order."""

import asyncio

from channels_redis.core import RedisChannelLayer

from common import BATCHES, CONSUMER_URL, PRODUCER_URL, expect


async def join_group() -> tuple[RedisChannelLayer, str]:
    layer = RedisChannelLayer([CONSUMER_URL])
    channel = await layer.new_channel()
    await layer.group_add("group", channel)
    return layer, channel


async def receive(layer: RedisChannelLayer, channel: str, count: int) -> list[int]:
    return [(await layer.receive(channel))["number"] for _ in range(count)]


async def main() -> None:
    producer, members = RedisChannelLayer([PRODUCER_URL]), [await join_group() for _ in range(3)]
    for batch in BATCHES:
        received = asyncio.gather(*(receive(*member, len(batch)) for member in members))
        for number in batch:
            await producer.group_send("group", {"type": "number", "number": number})
        expect(await received, [batch] * len(members))


asyncio.run(main())
