"""LangChain: the cache of answers, the chat history and the key-value store."""

import redis
from langchain_community.cache import RedisCache
from langchain_community.chat_message_histories import RedisChatMessageHistory
from langchain_community.storage import RedisStore
from langchain_core.language_models import FakeListLLM

from common import CONSUMER_URL, NUMBERS, PRODUCER_URL, expect

cache = RedisCache(redis.from_url(PRODUCER_URL), ttl=600)
model = FakeListLLM(responses=["first", "second", "third"], cache=cache)
expect([model.invoke(prompt) for prompt in "aab"], ["first", "first", "second"])
cache.clear()
expect(model.invoke("a"), "third")

writer, reader = (RedisChatMessageHistory("chat", url) for url in (PRODUCER_URL, CONSUMER_URL))
writer.add_user_message("question")
writer.add_ai_message("answer")
expect([message.content for message in reader.messages], ["question", "answer"])

store = RedisStore(redis_url=PRODUCER_URL, namespace="documents", ttl=600)
documents = {f"key{number}": b"%d" % number for number in NUMBERS}
store.mset(list(documents.items()))
expect(store.mget(list(documents)), list(documents.values()))
store.mdelete(list(documents)[1:])
expect(list(store.yield_keys()), ["key0"])
