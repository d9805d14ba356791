// Bull: jobs with results, some of them delayed.

const Queue = require("bull");
const { PRODUCER_URL, CONSUMER_URL, square, checkJobs, run } = require("./common");

run(async () => {
  const queue = new Queue("jobs", PRODUCER_URL);
  new Queue("jobs", CONSUMER_URL).process(2, async (job) => square(job.data.number));
  await checkJobs(async (number) => {
    const job = await queue.add({ number }, { delay: number % 2 ? 50 : 0 });
    return job.finished();
  });
});
