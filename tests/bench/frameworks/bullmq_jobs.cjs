// BullMQ's empty jobs, 10 at a time in the producer and in the worker: see jobs.py.
const { createInterface } = require('node:readline');
const { Queue, Worker } = require('bullmq');
const Redis = require('ioredis');

const AT_ONCE = 10;
const connection = new Redis(process.argv[2], { maxRetriesPerRequest: null });
const queue = new Queue('jobs', { connection });
const worker = new Worker('jobs', async () => {}, { connection, concurrency: AT_ONCE });

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function run(jobs) {
  let added = 0;
  let completed = 0;
  const done = new Promise((resolve) => {
    worker.removeAllListeners('completed');
    worker.on('completed', () => ++completed === jobs && resolve());
  });
  const produce = async () => {
    while (added++ < jobs) await queue.add('empty', {}, { removeOnComplete: true });
  };
  await Promise.all([done, ...Array.from({ length: AT_ONCE }, produce)]);
}

async function main() {
  for await (const line of createInterface({ input: process.stdin })) {
    const began = performance.now();
    await run(Number(line));
    console.log((performance.now() - began) / 1000);
  }
  process.exit(0);
}

worker.on('error', fail);
main().catch(fail);
