// graphql-redis-subscriptions: a channel's and a pattern's subscriber get every message, in order.

const assert = require("node:assert/strict");
const { EventEmitter, on } = require("node:events");
const { RedisPubSub } = require("graphql-redis-subscriptions");
const Redis = require("ioredis");
const { PRODUCER_URL, CONSUMER_URL, NUMBERS, run } = require("./common");

run(async () => {
  const [publisher, subscriber] = [new Redis(PRODUCER_URL), new Redis(CONSUMER_URL)];
  const [pubsub, messages] = [new RedisPubSub({ publisher, subscriber }), new EventEmitter()];
  const streams = [on(messages, "channel"), on(messages, "pattern")];
  await pubsub.subscribe("numbers", (message) => messages.emit("channel", message));
  await pubsub.subscribe("num*", (message) => messages.emit("pattern", message), { pattern: true });
  await Promise.all(NUMBERS.map((number) => pubsub.publish("numbers", { number })));
  for (const stream of streams) {
    for (const number of NUMBERS) assert.deepEqual((await stream.next()).value, [{ number }]);
  }
});
