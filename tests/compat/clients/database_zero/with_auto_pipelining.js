// ioredis with auto-pipelining: 3000 concurrent commands run in their order.

const assert = require("node:assert/strict");
const Redis = require("ioredis");
const { PRODUCER_URL, run } = require("../messaging/common");

run(async () => {
  const client = new Redis(PRODUCER_URL, { enableAutoPipelining: true });
  const numbers = [...Array(1000).keys()];
  const replies = numbers.flatMap((number) => {
    const key = `key${number}`;
    return [client.set(key, number), client.incr(key), client.get(key)];
  });
  const wanted = numbers.flatMap((number) => ["OK", number + 1, `${number + 1}`]);
  assert.deepEqual(await Promise.all(replies), wanted);
});
