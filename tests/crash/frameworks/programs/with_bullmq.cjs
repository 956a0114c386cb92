// BullMQ, which soon finds stalled jobs. tally.py describes the interface.
const { appendFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");

// Several URLs are those of a cluster, where a queue's keys need one hash tag.
const urls = process.env.REDIS_URL.split(" ");
const prefix = urls.length > 1 ? "{bull}" : "bull";
const connection =
  urls.length > 1 ? new Redis.Cluster(urls) : new Redis(urls[0], { maxRetriesPerRequest: null });
connection.on("error", console.error);

async function produce() {
  const queue = new Queue("jobs", { connection, prefix }).on("error", console.error);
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
  new Worker("jobs", work, { connection, prefix, ...options }).on("error", console.error);
}
