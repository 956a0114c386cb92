// Adds numbers to a stream and prints each ID. The client is made as docs/operate/high-availability.md
// shows it; `queue.example` has the addresses that are given, as a resolver would tell.

import { createRequire } from "node:module";

const require = createRequire(import.meta.url);
const dns = require("node:dns");
const { Redis } = require("ioredis");

const [code, ...addresses] = process.argv.slice(2);
const lookup = dns.lookup;
dns.lookup = (name, options, callback) => {
  if (name !== "queue.example") return lookup(name, options, callback);
  const found = addresses.map((address) => ({ address, family: 4 }));
  process.nextTick(() =>
    options.all ? callback(null, found) : callback(null, found[0].address, 4),
  );
};

const client = new Function("Redis", `${code}; return client;`)(Redis);
client.on("error", () => {}); // It says so each time that it tries again.
for (let number = 0; ; number++) console.log(await client.xadd("s", "*", "n", number));
