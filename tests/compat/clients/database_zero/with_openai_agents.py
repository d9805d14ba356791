"""The session of OpenAI Agents: concurrent writers lose no item, and split no pair of items."""

import asyncio

from agents.extensions.memory import RedisSession

from common import CONSUMER_URL, NUMBERS, PRODUCER_URL, expect


async def converse(url: str, number: int) -> None:
    items = [{"role": role, "content": str(number)} for role in ("user", "assistant")]
    await RedisSession.from_url("chat", url=url, ttl=600).add_items(items)


async def main() -> None:
    await asyncio.gather(*(converse((PRODUCER_URL, CONSUMER_URL)[n % 2], n) for n in NUMBERS))
    session = RedisSession.from_url("chat", url=PRODUCER_URL)
    items = await session.get_items()
    numbers = [int(item["content"]) for item in items]
    expect(sorted(numbers[::2]), NUMBERS)
    expect(numbers[1::2], numbers[::2])
    expect(await session.pop_item(), items[-1])
    await session.clear_session()
    expect(await session.get_items(), [])


asyncio.run(main())
