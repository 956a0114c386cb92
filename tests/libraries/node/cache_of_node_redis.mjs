// Random reads through node-redis's cache, beside those of a client without one.
import { BasicClientSideCache, createClient } from "redis";

const url = process.argv[2];
const cache = new BasicClientSideCache({ ttl: 0, maxEntries: 0, evictPolicy: "LRU" });
const caching = await createClient({ url, RESP: 3, clientSideCache: cache }).connect();
const plain = await createClient({ url, RESP: 3 }).connect();

const pick = (list) => list[Math.floor(Math.random() * list.length)];
const keys = ["a", "b", "c"];
const writes = [
  (client) => client.set(pick(keys), String(Math.random())),
  (client) => client.set(pick(keys), "short", { expiration: { type: "PX", value: 2 } }),
  (client) => client.del(pick(keys)),
  (client) => client.multi().set("a", "1").rename("a", "b").exec(),
  (client) => client.flushAll(),
];
const reads = [
  (client, key) => client.get(key),
  (client, key) => client.mGet([key, "a"]),
  (client, key) => client.strLen(key),
  (client, key) => client.exists(key),
];

const wrong = [];
for (let step = 0; step < 1000; step++) {
  if (Math.random() < 0.2) await pick(writes)(pick([caching, plain]));
  const [read, key] = [pick(reads), pick(keys)];
  let kept, now;
  for (let tries = 0; tries < 5; tries++) { // A key may expire in between.
    await caching.ping(); // What was sent before it is heard.
    kept = JSON.stringify(await read(caching, key));
    now = JSON.stringify(await read(plain, key));
    if (kept === now) break;
  }
  if (kept !== now) wrong.push([String(read), key, kept, now]);
}
console.log(JSON.stringify({ wrong, hits: cache.stats().hitCount }));
caching.destroy();
plain.destroy();
