// Checks that node-redlock and rate-limit-redis admit the right number of callers. Takes a port.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const express = require("express");
const { rateLimit } = require("express-rate-limit");
const Redis = require("ioredis");
const { RedisStore } = require("rate-limit-redis");

const Redlock = require("redlock");

const url = `redis://127.0.0.1:${process.argv[2]}`;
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

async function main() {
  const client = new Redis(url);
  await redlock(client);
  await rateLimitRedis(client);
  process.exit(0);
}

main();
