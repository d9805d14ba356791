"""LiteLLM's cache: a repeated prompt gets the first answer, and counters add up."""

import asyncio
import os

from common import CONSUMER_URL, NUMBERS, PRODUCER_URL, expect
from tests.harness.waiting import PATIENCE, until

# Otherwise the import downloads a price list.
os.environ["LITELLM_LOCAL_MODEL_COST_MAP"] = "True"

import litellm
from litellm.caching.caching import Cache, RedisCache


def answer(prompt: str, model_answer: str) -> str:
    """With `mock_response`, LiteLLM calls no model."""
    messages = [{"role": "user", "content": prompt}]
    reply = litellm.completion("gpt-4o", messages, mock_response=model_answer, caching=True)
    return reply.choices[0].message.content


async def main() -> None:
    writer, reader = RedisCache(url=PRODUCER_URL), RedisCache(url=CONSUMER_URL)
    values = {f"key{number}": {"number": number} for number in NUMBERS}
    await writer.async_set_cache_pipeline(list(values.items()), ttl=600)
    expect(await reader.async_batch_get_cache(list(values)), values)
    await asyncio.gather(*(cache.async_increment("spend", 0.5) for cache in [writer, reader] * 10))
    expect(await reader.async_get_cache("spend"), 10)


litellm.cache = Cache(type="redis", url=PRODUCER_URL)
expect(answer("question", "first"), "first")
# LiteLLM stores the answer in another thread.
assert until(PATIENCE, litellm.cache.cache.redis_client.dbsize)
expect([answer("question", "second"), answer("other question", "third")], ["first", "third"])
asyncio.run(main())
