// BullMQ: retry with backoff, delay, results, priorities, a flow, a rate limit, a stalled job, deduplication, a scheduler, pause, cleaning.
import * as h from '../harness.mjs';

const { FlowProducer, Queue, QueueEvents } = h.require('bullmq');
const Redis = h.require('ioredis');

await h.run('bullmq', async () => {
  const connection = new Redis(h.URL_, { maxRetriesPerRequest: null }).on('error', h.refused);
  const queues = ['jobs', 'ranked', 'limited', 'slow'].map((q) =>
    new Queue(`${q}-${h.RUN}`, { connection }).on('error', h.refused),
  );
  const [jobs, ranked, limited, slow] = queues;
  const [events, slowEvents] = [jobs, slow].map((q) =>
    new QueueEvents(q.name, { connection, lastEventId: '0' }).on('error', h.refused),
  );
  (events.setMaxListeners(0), jobs.setMaxListeners(0));
  events.on('progress', ({ data }) => h.mark('progress', data.percent));
  slowEvents.on('stalled', () => h.mark('stalled'));

  for (const priority of [5, 2097151, 1, 3]) await ranked.add('rank', {}, { priority });
  await limited.addBulk(
    h
      .range(8)
      .map(() => ({ name: 'limit', data: {}, opts: { removeOnComplete: { count: 3, age: 60 } } })),
  );
  const twins = [];
  for (const _ of h.range(2))
    twins.push(await jobs.add('note', { kind: 'twin' }, { deduplication: { id: 'twin' } }));
  h.check('deduplication', twins[1].id, twins[0].id);
  const stalled = await slow.add('slow', {});
  h.start('doomed');
  await h.wait('the slow job', () => h.marks('slow').length);
  await h.stop('doomed', 'SIGKILL');
  const begin = Date.now();
  (h.start('a'), h.start('b'));
  await h.wait('two workers in CLIENT LIST', async () => (await jobs.getWorkersCount()) === 2);

  const all = await Promise.all(
    h
      .range(h.N)
      .map((i) =>
        i % 10 === 8
          ? jobs.add('work', { i, notBefore: Date.now() + 1400 }, { delay: 1500 })
          : jobs.add('work', { i }, { attempts: 3, backoff: { type: 'exponential', delay: 300 } }),
      ),
  );
  const leaf = (value) => ({ name: 'leaf', queueName: jobs.name, data: { value } });
  const sum = (...children) => ({ name: 'sum', queueName: jobs.name, children });
  const flow = await new FlowProducer({ connection })
    .on('error', h.refused)
    .add(sum(leaf(1), sum(leaf(2), leaf(4)), leaf(8)));
  await jobs.upsertJobScheduler(
    'ticks',
    { every: 500, limit: 3 },
    { name: 'note', data: { kind: 'tick' } },
  );
  await h.wait(`${h.N} jobs`, () => h.marks('done').length >= h.N);
  h.check(
    'results',
    await Promise.all(all.map((job) => job.waitUntilFinished(events))),
    h.range(h.N).map((i) => i * 2),
  );
  h.check('flow', await flow.job.waitUntilFinished(events), 15);
  h.check("a killed worker's job", await stalled.waitUntilFinished(slowEvents), 'second worker');
  await h.wait('the event stalled', () => h.marks('stalled').length);

  const report = await jobs.add('report', {});
  h.check('a result, unchanged', await report.waitUntilFinished(events), {
    list: [],
    text: 'é\u0000✓',
    half: 0.5,
  });
  h.check('log', (await jobs.getJobLogs(report.id)).logs, ['half']);
  await h.wait('the event progress', () => h.marks('progress')[0] === '50');
  const failing = await jobs.add('failsOnce', {});
  h.check('failure', await failing.waitUntilFinished(events).catch((e) => e.message), 'once');
  await failing.retry();
  await h.wait('the job that was retried by hand', () => failing.isCompleted());
  const later = await jobs.add('leaf', { value: 7 }, { delay: 3600e3 });
  h.check('state', await later.getState(), 'delayed');
  await later.promote();
  h.check('promote', await later.waitUntilFinished(events), 7);

  await h.wait(
    'ranked, limited and scheduled jobs',
    async () =>
      h.marks('ranked').length >= 4 &&
      h.marks('limited').length >= 8 &&
      h.marks('tick').length >= 3,
  );
  h.check('priorities', h.marks('ranked'), ['1', '3', '5', '2097151']);
  await h.wait('the last limited job', async () => (await limited.getActiveCount()) === 0);
  const limitedJobs = await limited.getCompleted();
  h.check(
    'rate limit: 8 jobs at 2 in 500 ms',
    Math.max(...h.marks('limited').map(Number)) - begin >= 1500,
    true,
  );
  h.check('removeOnComplete', limitedJobs.length, 3);
  h.check('scheduler', [await jobs.removeJobScheduler('ticks'), h.marks('twin').length], [true, 1]);
  await h.wait(
    'an idle queue',
    async () => (await jobs.getJobCountByTypes('active', 'waiting', 'delayed')) === 0,
  );

  await jobs.pause();
  const held = await jobs.add('leaf', { value: 9 });
  await h.sleep(300);
  h.check('pause', [await jobs.isPaused(), await held.getState()], [true, 'waiting']);
  await jobs.resume();
  h.check('resume', await held.waitUntilFinished(events), 9);
  (await h.stop('a'), await h.stop('b'));
  const completed = h.N + 14; // the twin, 6 of the flow, 3 ticks, the report, and one each that was retried, promoted and held
  h.check('counts', await jobs.getJobCounts('completed', 'failed', 'active'), {
    completed,
    failed: 0,
    active: 0,
  });
  h.check('metrics', (await jobs.getMetrics('completed')).meta.count, completed);
  h.check('clean', (await jobs.clean(0, 5, 'completed')).length, 5);
  for (const q of queues) await q.obliterate();
  h.check('obliterate', await jobs.getJobCountByTypes('completed'), 0);
});
