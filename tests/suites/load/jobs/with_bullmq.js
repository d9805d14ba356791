// BullMQ's worker and producer for load/sentinel_jobs.py, which describes their input and output.

const { createInterface } = require("node:readline");
const { Queue, Worker } = require("bullmq");

const ports = process.env.SENTINEL_PORTS.split(" ").map(Number);
const sentinels = ports.map((port) => ({ host: "127.0.0.1", port }));
const connection = { sentinels, name: "mymaster", db: 16 };

/** @param {Error} error */
function log(error) {
  console.error(String(error));
}

function work() {
  // By default a job that was active when the connection broke is requeued only after a minute.
  const options = { connection, concurrency: 4, lockDuration: 10_000, stalledInterval: 5000 };
  new Worker("jobs", async (job) => console.log(`done ${job.data}`), options).on("error", log);
}

async function produce() {
  const queue = new Queue("jobs", { connection }).on("error", log);
  for await (const line of createInterface({ input: process.stdin })) {
    try {
      await queue.add("job", Number(line), { removeOnComplete: true });
      console.log("ok");
    } catch (error) {
      console.log(String(error).split("\n")[0]);
    }
  }
  await queue.close();
}

if (process.argv[2] === "worker") work();
else produce();
