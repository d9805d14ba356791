// @fastify/rate-limit: two servers together admit 10 of 40 concurrent requests.

const assert = require("node:assert/strict");
const rateLimit = require("@fastify/rate-limit");
const fastify = require("fastify");
const Redis = require("ioredis");
const { PRODUCER_URL, CONSUMER_URL, NUMBERS, run } = require("../messaging/common");

/** The status codes of 20 requests to a new server. @param {string} url */
async function statusCodes(url) {
  const app = fastify();
  await app.register(rateLimit, { max: 10, timeWindow: 600_000, redis: new Redis(url) });
  app.get("/", async () => "page");
  return Promise.all(NUMBERS.map(async () => (await app.inject("/")).statusCode));
}

run(async () => {
  const codes = await Promise.all([PRODUCER_URL, CONSUMER_URL].map(statusCodes));
  assert.deepEqual(codes.flat().sort(), [...Array(10).fill(200), ...Array(30).fill(429)]);
});
