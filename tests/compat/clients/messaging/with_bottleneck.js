// Bottleneck: two limiters with one id run all jobs, one at a time.

const assert = require("node:assert/strict");
const { setTimeout } = require("node:timers/promises");
const Bottleneck = require("bottleneck");
const { PRODUCER_URL, CONSUMER_URL, square, checkJobs, run } = require("./common");

let running = 0;

/** @param {number} number */
async function work(number) {
  assert.equal(++running, 1);
  // Gives a second job the time to start, if the limiter admits it.
  await setTimeout(10);
  running--;
  return square(number);
}

run(async () => {
  const options = { id: "limiter", maxConcurrent: 1, datastore: "ioredis" };
  const limiters = [PRODUCER_URL, CONSUMER_URL].map(
    (clientOptions) => new Bottleneck({ ...options, clientOptions }),
  );
  for (const limiter of limiters) {
    limiter.on("error", (error) => console.error(error) || process.exit(1));
    await limiter.ready();
  }
  await checkJobs((number) => limiters[number % limiters.length].schedule(work, number));
});
