"""faststream[redis]: StreamSub with group+consumer. FS_CLAIM_MS: use XREADGROUP ...
CLAIM (needs Redis >= 8.4). FS_MIN_IDLE_MS: add a second subscriber that only
XAUTOCLAIMs."""

import asyncio
import os
import sys
import uuid

from faststream import AckPolicy
from faststream.redis import RedisBroker, StreamSub
from harness import LIMIT, URL, N

STREAM = "fs:" + uuid.uuid4().hex[:8]
seen: list[int] = []
broker = RedisBroker(URL, logger=None)
kw = {}
if os.environ.get("FS_CLAIM_MS"):
    kw["claim_min_idle_time"] = int(os.environ["FS_CLAIM_MS"])


async def handler(i: int) -> None:
    seen.append(i)


for c in ("c1", "c2"):
    broker.subscriber(
        stream=StreamSub(
            STREAM,
            group="g",
            consumer=c,
            polling_interval=500,
            max_records=10,
            last_id=">",
            **kw,
        ),
        ack_policy=AckPolicy.ACK,
    )(handler)
if os.environ.get("FS_MIN_IDLE_MS"):
    broker.subscriber(
        stream=StreamSub(
            STREAM,
            group="g",
            consumer="claimer",
            polling_interval=500,
            min_idle_time=int(os.environ["FS_MIN_IDLE_MS"]),
        )
    )(handler)


async def main() -> int:
    async with broker:
        await broker.start()
        for i in range(N):
            await broker.publish(i, stream=STREAM, maxlen=10000)
        for _ in range(int(LIMIT * 10)):
            if len(seen) >= N:
                break
            await asyncio.sleep(0.1)
        await asyncio.sleep(1.0)
    ok = sorted(seen) == list(range(N))
    print(f"faststream: {len(seen)} processed, {len(set(seen))} distinct, ok={ok}")
    return 0 if ok else 1


sys.exit(asyncio.run(main()))
