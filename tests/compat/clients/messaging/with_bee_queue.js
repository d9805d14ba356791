// Bee-Queue: jobs with results.

const { EventEmitter, once } = require("node:events");
const Queue = require("bee-queue");
const { PRODUCER_URL, CONSUMER_URL, square, checkJobs, run } = require("./common");

run(async () => {
  const queue = await new Queue("jobs", { redis: { url: PRODUCER_URL }, isWorker: false }).ready();
  const worker = new Queue("jobs", { redis: { url: CONSUMER_URL } });
  worker.process(2, async (job) => square(job.data.number));
  // A job's own event is lost if it overtakes the reply to save(); the queue's event is not.
  const results = new EventEmitter();
  queue.on("job succeeded", (id, result) => results.emit(id, result));
  await checkJobs(async (number) => {
    const id = `job-${number}`;
    const job = queue.createJob({ number }).setId(id);
    const [[result]] = await Promise.all([once(results, id), job.save()]);
    return result;
  });
});
