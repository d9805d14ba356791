// BullMQ for queues.py: one process, in which each worker has its own connections.
// The prefix of its keys precedes the usual arguments.

const { appendFileSync, existsSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { Queue, Worker } = require("bullmq");

const [prefix, chains, ...urls] = process.argv.slice(2);

const queues = urls.map((url, worker) => {
  const options = { connection: { url }, prefix };
  const queue = new Queue("mail", options);
  async function perform({ data: { number } }) {
    const hasNext = existsSync("running");
    if (hasNext) await queue.add("job", { number: number + Number(chains) });
    appendFileSync("runs", `${number} ${worker} ${hasNext ? "more" : "last"}\n`);
  }
  // A failed job ends its chain, which would otherwise show only as a lost job after a long wait.
  new Worker("mail", perform, options).on("failed", (_, error) => {
    console.error(error);
    process.exit(1);
  });
  return queue;
});

createInterface({ input: process.stdin }).on("line", (line) => {
  queues[0].add("job", { number: Number(line) });
});
