"""taskiq-redis: its broker on streams, and its result backend."""

import asyncio

import harness as h
from tasks import broker, work


async def main():
    await broker.startup()  # It creates the group at $, so it precedes the first job.
    options = "--workers", "1", "--log-level", "WARNING"
    h.start("a", "-m", "taskiq", "worker", "tasks:broker", *options)
    # After its first batch the worker takes a lock and sends XAUTOCLAIM. Only a worker
    # that has survived this gets the second half.
    for half in (range(h.N // 2), range(h.N // 2, h.N)):
        jobs = [await work.kiq(i) for i in half]
        results = [await job.wait_result(timeout=h.left()) for job in jobs]
        h.check("results", [r.return_value for r in results], [i * 2 for i in half])
    # taskiq restarts a worker that has crashed, which would hide a refused command.
    log = h.marks("a.log")
    h.check("errors", [x for x in log if "Traceback" in x or "Error" in x], [])
    await broker.shutdown()


h.run("taskiq", lambda: asyncio.run(main()))
