// What the Node programs share: tallies in files, worker processes, waits that end at the first refusal, and the verdict.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { createRequire } from 'node:module';
import os from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';

export { sleep };
export const require = createRequire(import.meta.url); // Unlike import, it reads NODE_PATH.
export const URL_ = new URL(process.env.REDIS_URL).href;
export const N = Number(process.env.N || 100);
export const LIMIT = Number(process.env.TIMEOUT_S || 60) * 1000;
export const RUN = (process.env.RUN_ID ||= Math.random().toString(16).slice(2, 10)); // workers inherit it
export const range = (n) => [...Array(n).keys()];
const DIR = path.join(os.tmpdir(), 'framework-' + RUN);
const workers = new Map();
const passed = [];
let waitingFor = 'the first step';
let finish;

export const mark = (kind, value = 1) => fs.appendFileSync(path.join(DIR, kind), `${value}\n`);
export const marks = (kind) =>
  fs.existsSync(path.join(DIR, kind))
    ? fs.readFileSync(path.join(DIR, kind), 'utf8').split('\n').slice(0, -1)
    : [];
// For the event `error`: workers report a refused command there and go on.
export const refused = (e) => mark('errors', String(e?.message ?? e).replace(/\s+/g, ' '));

export function firstTime(kind) {
  try {
    fs.closeSync(fs.openSync(path.join(DIR, kind + '.once'), 'wx'));
    return true;
  } catch (e) {
    if (e.code !== 'EEXIST') throw e;
    return false;
  }
}

// The body of the N jobs. Each tenth fails once; another tenth is queued with a delay and must not come early.
export function job({ i, notBefore = 0 }) {
  if (i % 10 === 9 && firstTime('fail' + i)) throw new Error('the first attempt fails');
  if (Date.now() < notBefore) mark('early', i);
  mark('done', i);
  return i * 2;
}

// Runs worker.mjs of the program's folder, with the name as its argument.
export function start(name) {
  const w = spawn(
    process.execPath,
    [path.join(path.dirname(process.argv[1]), 'worker.mjs'), name],
    { stdio: ['ignore', 'inherit', 'inherit'] },
  );
  w.on(
    'exit',
    (code, signal) => workers.has(name) && finish(`worker ${name} ended with ${signal ?? code}`),
  );
  workers.set(name, w);
}

export async function stop(name, signal = 'SIGTERM') {
  const w = workers.get(name);
  workers.delete(name);
  workers.set(name + ', ending', w);
  waitingFor = `the end of worker ${name}`;
  w.kill(signal);
  await once(w, 'exit');
}

export async function wait(what, condition) {
  waitingFor = what;
  while (!(await condition())) await sleep(100);
  waitingFor = `the step after: ${what}`;
}

export function check(what, got, expected) {
  if (!isDeepStrictEqual(got, expected))
    throw new Error(`${what}: got ${JSON.stringify(got)}, expected ${JSON.stringify(expected)}`);
  passed.push(what);
  waitingFor = `the step after: ${what}`;
}

export async function run(name, main) {
  fs.mkdirSync(DIR);
  finish = (why) => {
    why = marks('errors')[0] ?? why;
    for (const w of workers.values()) w.kill('SIGKILL');
    const done = marks('done');
    fs.rmSync(DIR, { recursive: true, force: true, maxRetries: 3 });
    fs.writeSync(
      1,
      why
        ? `${name}: FAILED: ${why.replace(/\s+/g, ' ')}\n`
        : `${name}: ${done.length} processed, ${new Set(done).size} distinct, ${passed.length} checks, ok=true\n`,
    );
    process.exit(why ? 1 : 0);
  };
  const failed = (e) => (console.error(e?.stack ?? e), finish(String(e?.message || e)));
  process
    .on('uncaughtException', failed)
    .on('SIGTERM', () => finish('SIGTERM'))
    .on('SIGINT', () => finish('SIGINT'));
  setTimeout(() => finish(`timeout, waiting for ${waitingFor}`), LIMIT);
  setInterval(() => marks('errors').length && finish(), 100);
  try {
    await main();
    check('no delayed job came early', marks('early'), []);
    check(
      'each job once',
      marks('done')
        .map(Number)
        .sort((a, b) => a - b),
      range(N),
    );
    finish();
  } catch (e) {
    failed(e);
  }
}
