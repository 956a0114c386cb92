"""Compress the files that producer.py enqueues: python worker.py

felixresp.worker sends heartbeats, nacks a failed job with the reason, and finishes the
running jobs on SIGTERM. worker_raw.py does the same with plain commands.
"""

from __future__ import annotations

import gzip
import os
import shutil

from felixresp.worker import Job, Worker

worker = Worker(os.environ.get("REDIS_URL", "redis://localhost:6379"))


@worker.on("jobs", at_once=4, give_up_on=IsADirectoryError)
def compress(job: Job) -> None:
    """Your work goes here. A job may run twice, so keep it idempotent."""
    with open(job["file"], "rb") as source, gzip.open(job["file"] + ".gz", "wb") as out:
        shutil.copyfileobj(source, out)


if __name__ == "__main__":
    worker.run()
