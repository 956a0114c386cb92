// BullMQ, which soon finds stalled jobs. tally.py describes the interface.
const { appendFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");

const connection = new Redis(process.env.REDIS_URL, { maxRetriesPerRequest: null });
connection.on("error", console.error);

async function produce() {
  const queue = new Queue("jobs", { connection }).on("error", console.error);
  for await (const line of createInterface({ input: process.stdin })) {
    console.log(await queue.add("work", Number(line)).then(() => "enqueued", () => "failed"));
  }
}

async function work(job) {
  await sleep(10);
  appendFileSync(`${process.env.TALLIES}/done`, `${job.data}\n`);
}

if (process.argv[2] === "produce") {
  produce();
} else {
  const options = { concurrency: 4, lockDuration: 10000, stalledInterval: 5000, maxStalledCount: 10 };
  new Worker("jobs", work, { connection, ...options }).on("error", console.error);
}
