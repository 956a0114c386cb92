// A job queue as people write it with a Redis client: a producer, a worker that
// dies with what it took, and one that does the rest and takes over what was left.
// `client` is what the two libraries do differently; prints how often each job ran.

const JOBS = 50;
const LOST = 7; // taken by the worker that dies

export async function run(connect) {
  const producer = await connect();
  await producer.createGroup("jobs", "workers");
  for (let job = 0; job < JOBS; job++) await producer.add("jobs", { job: String(job) });

  const dying = await connect();
  const taken = await dying.read("jobs", "workers", "dying", LOST);
  dying.die();

  const ran = {};
  const worker = await connect();
  while (Object.keys(ran).length < JOBS) {
    let entries = await worker.read("jobs", "workers", "steady", 10);
    if (!entries.length) entries = await worker.takeOver("jobs", "workers", "steady", 200);
    for (const { id, job } of entries) {
      ran[job] = (ran[job] ?? 0) + 1;
      await worker.ack("jobs", "workers", id);
    }
  }
  const pending = await worker.pending("jobs", "workers");
  await worker.close();
  await producer.close();
  console.log(JSON.stringify({ taken: taken.length, ran, pending }));
}
