// node worker.mjs a|b|doomed: a and b serve the jobs, a also the other queues; doomed takes one job and is killed.
import * as h from '../harness.mjs';

const { Worker } = h.require('bullmq');
const Redis = h.require('ioredis');

const name = process.argv[2];
const connection = new Redis(h.URL_, { maxRetriesPerRequest: null });
const workers = [];
const serve = (queue, options, processor) =>
  workers.push(
    new Worker(`${queue}-${h.RUN}`, processor, { connection, name, ...options }).on(
      'error',
      h.refused,
    ),
  );
const kinds = {
  work: (job) => h.job(job.data),
  leaf: (job) => job.data.value,
  sum: async (job) => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b),
  note: (job) => h.mark(job.data.kind),
  report: async (job) => (
    await job.updateProgress({ percent: 50 }),
    await job.log('half'),
    { list: [], text: 'é\u0000✓', half: 0.5 }
  ),
  failsOnce: () => {
    if (h.firstTime('failsOnce')) throw new Error('once');
  },
};

if (name === 'doomed') {
  serve(
    'slow',
    { lockDuration: 1000, stalledInterval: 500 },
    () => (h.mark('slow'), h.sleep(h.LIMIT)),
  );
} else {
  serve('jobs', { concurrency: 4, metrics: { maxDataPoints: 10 } }, async (job) =>
    kinds[job.name](job),
  );
}
if (name === 'a') {
  serve('ranked', {}, async (job) => h.mark('ranked', job.opts.priority));
  serve('limited', { concurrency: 4, limiter: { max: 2, duration: 500 } }, async (job) =>
    h.mark('limited', Date.now()),
  );
  serve('slow', { stalledInterval: 500 }, async () => 'second worker');
}
process.on('SIGTERM', () => Promise.all(workers.map((w) => w.close())).then(() => process.exit(0)));
