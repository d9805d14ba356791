// node-redlock, rate-limit-redis and rate-limiter-flexible let in as many as they should. Takes a port.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const express = require("express");
const { rateLimit } = require("express-rate-limit");
const Redis = require("ioredis");
const { RedisStore } = require("rate-limit-redis");
const { RateLimiterRedis } = require("rate-limiter-flexible");
const { createClient } = require("redis");
const Redlock = require("redlock");

const url = `redis://127.0.0.1:${process.argv[2]}/1`;
const name = require("node:crypto").randomUUID();

async function redlock(client) {
  const locks = new Redlock([client], { retryCount: 0 });
  const lock = await locks.lock(name, 60_000);
  await assert.rejects(locks.lock(name, 60_000));
  await lock.extend(600_000);
  assert((await client.pttl(name)) > 60_000);
  await lock.unlock();
  await (await locks.lock(name, 60_000)).unlock();
}

async function rateLimitRedis(client) {
  const store = new RedisStore({ prefix: name, sendCommand: (...words) => client.call(...words) });
  const app = express().use(rateLimit({ limit: 3, store }), (_, response) => response.end());
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  for (const status of [200, 200, 200, 429, 429]) {
    assert.equal((await fetch(`http://127.0.0.1:${server.address().port}`)).status, status);
  }
}

async function rateLimiterFlexible(options) {
  const limiter = new RateLimiterRedis({ ...options, points: 10, duration: 600 });
  const tries = await Promise.allSettled(Array.from({ length: 30 }, () => limiter.consume(name)));
  assert.equal(tries.filter(({ status }) => status === "fulfilled").length, 10);
  assert.equal((await limiter.reward(name, 25)).remainingPoints, 5);
  assert.equal((await limiter.penalty(name, 2)).consumedPoints, 7);
  await limiter.block(name, 6000);
  assert((await limiter.get(name)).msBeforeNext > 600_000);
  assert(await limiter.delete(name));
  assert.equal(await limiter.get(name), null);
}

async function main() {
  const client = new Redis(url);
  await redlock(client);
  await rateLimitRedis(client);
  await rateLimiterFlexible({ storeClient: client });
  await rateLimiterFlexible({ storeClient: await createClient({ url }).connect(), useRedisPackage: true });
  process.exit(0);
}

main();
