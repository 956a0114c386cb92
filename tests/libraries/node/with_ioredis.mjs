import Redis from "ioredis";
import { run } from "./jobs.mjs";

const entry = ([id, fields]) => ({ id, job: fields[1] });

// RESP3 gives a map of streams, RESP2 a list of pairs
const first = (reply) => {
  if (!reply) return [];
  const [pair] = Array.isArray(reply) ? reply : Object.entries(reply);
  return pair[1];
};

await run(async () => {
  const redis = new Redis(process.argv[2]);
  return {
    createGroup: (key, group) => redis.xgroup("CREATE", key, group, "0", "MKSTREAM"),
    add: (key, fields) => redis.xadd(key, "*", ...Object.entries(fields).flat()),
    read: async (key, group, name, count) =>
      first(
        await redis.xreadgroup(
          "GROUP", group, name, "COUNT", count, "BLOCK", 100, "STREAMS", key, ">",
        ),
      ).map(entry),
    takeOver: async (key, group, name, idle) =>
      (await redis.xautoclaim(key, group, name, idle, "0"))[1].map(entry),
    ack: (key, group, id) => redis.xack(key, group, id),
    pending: async (key, group) => (await redis.xpending(key, group))[0],
    die: () => redis.disconnect(),
    close: () => redis.quit(),
  };
});
