import { createClient } from "redis";
import { run } from "./jobs.mjs";

const entry = ({ id, message }) => ({ id, job: message.job });

await run(async () => {
  const redis = await createClient({ url: process.argv[2] }).connect();
  return {
    createGroup: (key, group) => redis.xGroupCreate(key, group, "0", { MKSTREAM: true }),
    add: (key, fields) => redis.xAdd(key, "*", fields),
    read: async (key, group, name, count) => {
      const wanted = { key, id: ">" };
      const found = await redis.xReadGroup(group, name, wanted, { COUNT: count, BLOCK: 100 });
      return (found?.[0].messages ?? []).map(entry);
    },
    takeOver: async (key, group, name, idle) =>
      (await redis.xAutoClaim(key, group, name, idle, "0")).messages.map(entry),
    ack: (key, group, id) => redis.xAck(key, group, id),
    pending: async (key, group) => (await redis.xPending(key, group)).pending,
    die: () => redis.destroy(),
    close: () => redis.close(),
  };
});
