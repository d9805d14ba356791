// BullMQ: jobs with results, some of them delayed, and a flow.

const assert = require("node:assert/strict");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const Redis = require("ioredis");
const { PRODUCER_URL, CONSUMER_URL, square, checkJobs, run } = require("./common");

/** @param {string} url */
const options = (url) => ({ connection: new Redis(url, { maxRetriesPerRequest: null }) });

/** @param {import("bullmq").Job} job */
async function work(job) {
  if (job.name === "square") return square(job.data.number);
  return Object.values(await job.getChildrenValues()).reduce((sum, value) => sum + value);
}

run(async () => {
  const queue = new Queue("jobs", options(PRODUCER_URL));
  const events = new QueueEvents("jobs", { ...options(PRODUCER_URL), lastEventId: "0" });
  new Worker("jobs", work, { ...options(CONSUMER_URL), concurrency: 2 });
  await checkJobs(async (number) => {
    const job = await queue.add("square", { number }, { delay: number % 2 ? 50 : 0 });
    return job.waitUntilFinished(events);
  });
  const child = { name: "square", queueName: "jobs" };
  const children = [3, 4].map((number) => ({ ...child, data: { number } }));
  const flows = new FlowProducer(options(PRODUCER_URL));
  const { job } = await flows.add({ name: "total", queueName: "jobs", children });
  assert.equal(await job.waitUntilFinished(events), 25);
});
