"""python-socketio: a client of one server receives what another process emits, in order."""

import asyncio

import socketio
from aiohttp import web

from common import CONSUMER_URL, NUMBERS, PRODUCER_URL, await_subscriber, expect


async def main() -> None:
    server = socketio.AsyncServer(socketio.AsyncRedisManager(CONSUMER_URL), async_mode="aiohttp")
    app = web.Application()
    server.attach(app)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    async with socketio.AsyncSimpleClient() as client:
        await client.connect(f"http://127.0.0.1:{runner.addresses[0][1]}", transports=["websocket"])
        await asyncio.to_thread(await_subscriber, "socketio")
        emitter = socketio.RedisManager(PRODUCER_URL, write_only=True)
        for number in NUMBERS:
            emitter.emit("number", number)
        expect([await client.receive() for _ in NUMBERS], [["number", n] for n in NUMBERS])
    await runner.cleanup()


asyncio.run(main())
