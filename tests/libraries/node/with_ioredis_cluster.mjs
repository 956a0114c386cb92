// Jobs and messages through ioredis's Cluster, which knows one port at first. For each
// line on its input a round; prints what came of it. An error that reaches us ends it.

import { createInterface } from "node:readline";
import { Cluster } from "ioredis";

const JOBS = 20;
setTimeout(() => process.exit(1), 60_000).unref(); // a lost reply must not hang a test

const cluster = new Cluster([{ host: "127.0.0.1", port: Number(process.argv[2]) }]);
await cluster.xgroup("CREATE", "jobs", "workers", "0", "MKSTREAM");

const heard = new Set();
cluster.on("message", (_, message) => heard.add(message));
await cluster.subscribe("news");

// RESP3 gives a map of streams, RESP2 a list of pairs
const first = (reply) => {
  if (!reply) return [];
  const [pair] = Array.isArray(reply) ? reply : Object.entries(reply);
  return pair[1];
};

for await (const round of createInterface({ input: process.stdin })) {
  const added = [];
  const done = new Set();
  while (added.length < JOBS) {
    added.push(await cluster.xadd("jobs", "*", "job", added.length));
    const reading = ["COUNT", 10, "BLOCK", 100, "STREAMS", "jobs", ">"];
    const entries = first(await cluster.xreadgroup("GROUP", "workers", "w", ...reading));
    for (const [id] of entries) {
      await cluster.xack("jobs", "workers", id);
      done.add(id);
    }
  }
  // whoever listens may be on its way to another server
  while (!heard.has(round)) await cluster.publish("news", round);
  const nodes = cluster.nodes("master").map((node) => node.options.port);
  console.log(JSON.stringify({ added, done: [...done], masters: nodes }));
}
await cluster.quit();
