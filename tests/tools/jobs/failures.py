"""A queue ``shop`` with partitions, whose jobs have failed."""

from felixresp.client.partitions import partition_keys
from tests.tools.jobs.conftest import HOUR_MS

KEYS = sorted(partition_keys("shop", 4))


def create(redis, keys=KEYS):
    for key in keys:
        redis.execute_command("XGROUP CREATE", key, "workers", 0, "MKSTREAM")
        redis.execute_command("XCFGSET", key, "DUE-FIELD", "run_after")
        settings = "max-attempts", 0, "max-in-flight", 10**7
        limits = "max-visibility-ms", HOUR_MS, "visibility-timeout-ms", HOUR_MS
        for name, value in zip(*[iter(settings + limits)] * 2, strict=True):
            redis.execute_command(
                "XGROUP", "CONFIG", "SET", key, "workers", name, value
            )


def add(redis, key, task, count, **fields):
    with redis.pipeline(transaction=False) as pipeline:
        for at in range(count):
            pipeline.xadd(key, {"task": task, "id": f"{task}-{at}-{key}", **fields})
        return pipeline.execute()


def fail_waiting(redis, key, reason):
    """Return the IDs. ``reason`` may have a place for each job's number."""
    failed = []
    while read := redis.xreadgroup("workers", "w1", {key: ">"}, count=1000):
        with redis.pipeline(transaction=False) as pipeline:
            for id_, _ in read[0][1]:
                why = "DELAY", HOUR_MS, "REASON", reason.format(len(failed))
                pipeline.execute_command(
                    "XNACK", key, "workers", "FAIL", "IDS", 1, id_, *why
                )
                failed.append(id_)
            pipeline.execute()
    return failed


def fail(redis, key, task, count, reason, **fields):
    add(redis, key, task, count, **fields)
    return fail_waiting(redis, key, reason)


def counts(redis, field, keys=KEYS):
    """A field of XGROUP DESCRIBE, for each stream."""
    replies = (redis.execute_command("XGROUP", "DESCRIBE", k, "workers") for k in keys)
    return [reply[reply.index(field) + 1] for reply in replies]
