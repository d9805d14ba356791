// connect-redis with node-redis 4: it finds and clears all of 1000 sessions.

const assert = require("node:assert/strict");
const RedisStore = require("connect-redis").default;
const { createClient } = require("redis");
const { PRODUCER_URL, CONSUMER_URL, run } = require("../messaging/common");

const IDS = Array.from({ length: 1000 }, (_, number) => `user${number}`).sort();

run(async () => {
  const writer = new RedisStore({ client: await createClient({ url: PRODUCER_URL }).connect() });
  const reader = new RedisStore({ client: await createClient({ url: CONSUMER_URL }).connect() });
  await Promise.all(IDS.map((id) => writer.set(id, { cookie: {}, user: id })));
  // The store reports errors only to a callback.
  const call = (method) =>
    reader[method]((error, result) => {
      assert.ifError(error);
      return result;
    });
  assert.deepEqual((await call("all")).map(({ user }) => user).sort(), IDS);
  await call("clear");
  assert.equal(await call("length"), 0);
});
