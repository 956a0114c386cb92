import { readFileSync } from "node:fs";
import Redis from "ioredis";

const [url, ...names] = process.argv.slice(2);
const [ca, cert, key] = names.map((name) => readFileSync(name));
const connect = () => new Redis(url, { tls: { ca, cert, key } });

const [worker, producer] = [connect(), connect()];
const reading = worker.xread("BLOCK", 0, "STREAMS", "jobs", "$");
while (!(await producer.info("clients")).includes("blocked_clients:1")) {}
await producer.xadd("jobs", "1-0", "job", "x".repeat(1_000_000));
const [[, [[id, [, job]]]]] = await reading;
console.log(JSON.stringify({ id, size: job.length }));
worker.disconnect();
await producer.quit();
