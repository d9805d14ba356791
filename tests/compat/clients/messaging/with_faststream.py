"""FastStream: requests and replies through a channel, a list and a consumer group."""

import asyncio

from faststream.redis import RedisBroker, StreamSub

from common import (
    CONSUMER_URL,
    NUMBERS,
    PRODUCER_URL,
    SECONDS_MAX,
    await_subscriber,
    expect_each_job_ran_once,
    expect_squares,
    square,
)

ROUTES = ({"channel": "channel"}, {"list": "list"}, {"stream": "stream"})

producer, consumer = RedisBroker(PRODUCER_URL), RedisBroker(CONSUMER_URL)


@consumer.subscriber(channel="channel")
@consumer.subscriber(list="list")
@consumer.subscriber(stream=StreamSub("stream", group="group", consumer="only"))
async def handle(number: int) -> int:
    return square(number)


async def request(number: int) -> int:
    reply = await producer.request(number, **ROUTES[number % len(ROUTES)], timeout=SECONDS_MAX)
    return await reply.decode()


async def main() -> None:
    async with producer, consumer:
        await consumer.start()
        await asyncio.to_thread(await_subscriber, "channel")
        expect_squares([await request(number) for number in NUMBERS], NUMBERS)
    expect_each_job_ran_once()


asyncio.run(main())
