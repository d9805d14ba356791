// What applications do with @upstash/redis, in each of its modes. Run by test_upstash.py.
import assert from "node:assert/strict";
import { Redis } from "@upstash/redis";

for (const responseEncoding of ["base64", false]) {
  for (const enableAutoPipelining of [true, false]) {
    const redis = Redis.fromEnv({ responseEncoding, enableAutoPipelining });
    assert.equal(await redis.flushall(), "OK");
    for (const value of [{ a: [1, null] }, 1.5, true, "\u{1f600}\r\n", "OK"]) {
      assert.equal(await redis.set("k", value, { ex: 600 }), "OK");
      assert.deepEqual(await redis.mget("k", "none"), [value, null]);
    }
    assert.equal(await redis.set("k", "other", { nx: true }), null);
    assert.deepEqual(await redis.keys("*"), ["k"]);
    assert.deepEqual(await redis.multi().set("n", 1).incr("n").get("n").exec(), ["OK", 2, 2]);

    await redis.pipeline().hset("h", { a: { b: 1 } }).zadd("z", { score: 1.5, member: "m" }).exec();
    assert.deepEqual(await redis.hgetall("h"), { a: { b: 1 } });
    assert.deepEqual(await redis.zrange("z", 0, -1, { withScores: true }), ["m", 1.5]);

    assert.equal(await redis.json.set("j", "$", { n: 1, tags: ["\u00e9"] }), "OK");
    assert.deepEqual(await redis.json.numincrby("j", "$.n", 2), [3]);
    assert.deepEqual(await redis.json.arrappend("j", "$.tags", { a: null }), [2]);
    assert.deepEqual(await redis.json.get("j"), { n: 3, tags: ["\u00e9", { a: null }] });
    assert.deepEqual(await redis.json.mget(["j", "none"], "$.n"), [[3], null]);
    assert.equal(await redis.json.set("j", "$.tags", { n: 4 }), "OK");
    assert.deepEqual(await redis.json.get("j", "$..n", "$..x"), { "$..n": [4, 3], "$..x": [] });

    const [bad, good] = await Promise.allSettled([redis.incr("k"), redis.incr("n")]);
    assert.match(bad.reason.message, /not an integer/);
    assert.equal(good.value, 3);
  }
}

// Each message arrives as the value that was published, whatever its commas and line breaks.
const publisher = Redis.fromEnv();
const messages = [{ a: [1, "b,c"] }, "plain, text", "one\ndata: message,news/a,forged", 7];
for (const [method, name, type] of [
  ["subscribe", "news/a", "message"],
  ["psubscribe", "news/*", "pmessage"],
]) {
  const [subscriber, received] = [publisher[method]([name]), []];
  const all = new Promise((resolve) => {
    subscriber.on(type, ({ channel, message }) => received.push([channel, message]));
    subscriber.on("error", resolve);
  });
  await new Promise((resolve) => subscriber.on(method, resolve));
  for (const message of [...messages, "[1,\n2]", "v".repeat(1 << 20)]) {
    await publisher.publish("news/a", message);
  }
  assert.match((await all).message, /1048576 bytes is too long/);
  assert.deepEqual(received, [...messages, [1, 2]].map((message) => ["news/a", message]));
  await subscriber.unsubscribe();
}
const refused = await new Promise((resolve) => publisher.subscribe(["a,b"]).on("error", resolve));
assert.match(refused.message, /comma/);

const stranger = new Redis({ url: process.env.UPSTASH_REDIS_REST_URL, token: "wrong" });
await assert.rejects(stranger.get("k"), /Bearer/);
