// What the JavaScript examples share. Each has two URLs in its environment.

const assert = require("node:assert/strict");

const { PRODUCER_URL, CONSUMER_URL } = process.env;
const NUMBERS = [...Array(20).keys()];
// The first batch may precede the worker's start. The second finds the worker waiting.
const BATCHES = [NUMBERS.slice(0, 10), NUMBERS.slice(10)];

/** @type {number[]} */
const runs = [];

/** The job, which records its run. @param {number} number */
function square(number) {
  runs.push(number);
  return number * number;
}

/**
 * Checks that each job has the right result and runs once.
 * @param {(number: number) => Promise<number>} submit Adds a job, and waits for its result.
 */
async function checkJobs(submit) {
  for (const batch of BATCHES) {
    const squares = batch.map((number) => number * number);
    assert.deepEqual(await Promise.all(batch.map((number) => submit(number))), squares);
  }
  runs.sort((a, b) => a - b);
  assert.deepEqual(runs, NUMBERS);
}

/** Succeeds only if `main` finishes, not if it runs out of events. @param {() => Promise} main */
function run(main) {
  process.exitCode = 1;
  main().then(() => process.exit(0));
}

module.exports = { PRODUCER_URL, CONSUMER_URL, NUMBERS, square, checkJobs, run };
