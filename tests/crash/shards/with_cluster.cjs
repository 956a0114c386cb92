// Jobs in several streams, through ioredis's Cluster or node-redis's createCluster.
// frameworks/programs/tally.py describes the interface; the library is the first argument.
const { appendFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");

const [library, role] = process.argv.slice(2);
const urls = process.env.REDIS_URL.split(" ");
const streams = ["3", "2", "1", "0"].map((tag) => `${library}:{${tag}}`); // One in each shard.

// Returns a function that sends a command to the owner of a key.
async function connect() {
  if (library === "ioredis") {
    const cluster = new (require("ioredis").Cluster)(urls).on("error", console.error);
    return (_key, name, ...words) => cluster.call(name, ...words);
  }
  const cluster = require("redis").createCluster({
    rootNodes: urls.map((url) => ({ url })),
    topologyRefreshOnReconnectionAttemptStrategy: 500,
  });
  await cluster.on("error", console.error).connect();
  return (key, ...words) => cluster.sendCommand(key, false, words);
}

async function produce(send) {
  for await (const line of createInterface({ input: process.stdin })) {
    const key = streams[Number(line) % streams.length];
    const added = send(key, "XADD", key, "*", "job", line);
    console.log(await added.then(() => "enqueued", (error) => (console.error(error), "failed")));
  }
}

// The only array with the shape [ID, ["job", number]], in a reply of either protocol.
const entryIn = (reply) => JSON.stringify(reply ?? null).match(/"(\d+-\d+)",\["job","(\d+)"\]/);

async function work(send, key) {
  await send(key, "XGROUP", "CREATE", key, "g", "0", "MKSTREAM").catch(() => {});
  for (;;) {
    try {
      const poll = ["GROUP", "g", `w${process.pid}`, "COUNT", "1", "STREAMS", key, ">"];
      const entry = entryIn(await send(key, "XREADGROUP", ...poll));
      if (entry) {
        appendFileSync(`${process.env.TALLIES}/done`, `${entry[2]}\n`);
        await send(key, "XACK", key, "g", entry[1]);
      }
    } catch (error) {
      if (library === "ioredis") throw error; // It retries by itself.
      console.error(error);
    }
    await sleep(100);
  }
}

connect().then((send) => (role ? produce(send) : streams.map((key) => work(send, key))));
