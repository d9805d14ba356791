// Tests each way in which rate-limiter-flexible uses its server, with ioredis and with node-redis.
// The package does not include its own tests. Takes a port.

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { setTimeout: pause } = require("node:timers/promises");
const Redis = require("ioredis");
const { RateLimiterRedis, RateLimiterRedisNonAtomic } = require("rate-limiter-flexible");
const { createClient } = require("redis");

const url = `redis://127.0.0.1:${process.argv[2]}`;
const WINDOW_MS = 600_000;

async function admitted(limiter, key, tries) {
  const all = await Promise.allSettled(Array.from({ length: tries }, () => limiter.consume(key)));
  for (const { reason } of all) assert(!(reason instanceof Error), reason);
  return all.filter(({ status }) => status === "fulfilled").length;
}

// Each check gets the options for a limiter of ten points, and its own key.
const checks = {
  async pointsAreCountedGivenBackAndForgotten(options, key) {
    const limiter = new RateLimiterRedis(options);
    assert.equal(await admitted(limiter, key, 30), 10);
    assert.equal((await limiter.reward(key, 25)).remainingPoints, 5);
    assert.equal((await limiter.penalty(key, 2)).consumedPoints, 7);
    assert.deepEqual([await limiter.delete(key), await limiter.delete(key)], [true, false]);
    assert.equal(await limiter.get(key), null);
  },

  async aWindowEnds(options, key) {
    const limiter = new RateLimiterRedis({ ...options, duration: 1 });
    const { msBeforeNext } = await limiter.consume(key, 10);
    assert(msBeforeNext > 0 && msBeforeNext <= 1000);
    while (await limiter.get(key)) await pause(50);
    assert((await limiter.consume(key)).isFirstInDuration);
  },

  async aCountWithoutEndGetsOneFromAWindow(options, key) {
    const endless = new RateLimiterRedis({ ...options, duration: 0 });
    assert.equal(await admitted(endless, key, 12), 10);
    assert.equal((await endless.get(key)).msBeforeNext, -1);
    await assert.rejects(new RateLimiterRedis(options).consume(key), { msBeforeNext: WINDOW_MS });
    assert((await endless.get(key)).msBeforeNext > 0);
  },

  async whoTakesTooMuchIsBlocked(options, key) {
    const limiter = new RateLimiterRedis({ ...options, blockDuration: 6000 });
    await assert.rejects(limiter.consume(key, 11), { remainingPoints: 0 });
    assert((await limiter.get(key)).msBeforeNext > WINDOW_MS);
    await limiter.block(key, 0);
    assert.equal((await limiter.get(key)).msBeforeNext, -1);
    await limiter.set(key, 4, 600);
    assert.equal((await limiter.consume(key)).remainingPoints, 5);
  },

  async aScriptOfTheUserCounts(options, key) {
    const twice = "return {redis.call('incrby', KEYS[1], 2 * ARGV[1]), ARGV[3] * ARGV[4]}";
    const limiter = new RateLimiterRedis({ ...options, customIncrTtlLuaScript: twice });
    assert.equal((await limiter.consume(key)).msBeforeNext, 6000);
    assert.equal(await admitted(limiter, key, 10), 4);
  },

  async anErrorIsHeardAndTheInsuranceTakesOver(options, key) {
    const plain = new RateLimiterRedis(options);
    await options.storeClient.set(plain.getKey(key), "no number");
    await assert.rejects(plain.consume(key), /not an integer/);
    const insuranceLimiter = new RateLimiterRedis({ ...options, keyPrefix: "spare", points: 3 });
    assert.equal(await admitted(new RateLimiterRedis({ ...options, insuranceLimiter }), key, 5), 3);
  },

  async theLimiterWithoutScriptsCounts(options, key) {
    const limiter = new RateLimiterRedisNonAtomic(options);
    assert.equal((await limiter.consume(key, 9)).remainingPoints, 1);
    await assert.rejects(limiter.consume(key, 2), { consumedPoints: 11 });
  },
};

// ioredis keeps the script in the client, so no two checks share one.
async function run(check, useRedisPackage) {
  const storeClient = useRedisPackage ? await createClient({ url }).connect() : new Redis(url);
  await check({ storeClient, useRedisPackage, points: 10, duration: WINDOW_MS / 1000 }, randomUUID());
}

const runs = Object.values(checks).flatMap((check) => [run(check, false), run(check, true)]);
Promise.all(runs).then(() => process.exit(0));
