"""process-redis-events: leases (heartbeat extension), retries (item 7 fails once)."""

import asyncio
import sys
import uuid

from harness import LIMIT, URL, N
from process_redis_events import StartFrom, Stream
from process_redis_events.stream import ProcessOptions
from redis.asyncio import Redis

seen: list[int] = []
failed: list[int] = []


async def main() -> int:
    stop = asyncio.Event()
    s = Stream(
        name="pre-" + uuid.uuid4().hex[:8], create_redis=lambda: Redis.from_url(URL)
    )
    for i in range(N):
        await s.add({"i": i})

    async def cb(item):
        i = item.data["i"]
        if i == 7 and not failed:
            failed.append(i)
            msg = "once"
            raise RuntimeError(msg)
        if i == 8:
            await asyncio.sleep(2.5)  # longer than the lease: needs heartbeats
        seen.append(i)

    t = asyncio.create_task(
        s.process(
            options=ProcessOptions(
                consumer_group="g",
                signal=stop,
                batch_size=10,
                concurrency=10,
                lease_ms=1000,
                start_from=StartFrom.OLDEST,
                should_retry=lambda attempt, _data: attempt < 3,
            ),
            callback=cb,
        )
    )
    for _ in range(int(LIMIT * 10)):
        if len(seen) >= N or t.done():
            break
        await asyncio.sleep(0.1)
    await asyncio.sleep(0.5)
    stop.set()
    t.cancel()
    r = await asyncio.gather(t, return_exceptions=True)
    ok = sorted(seen) == list(range(N)) and failed == [7]
    print(
        f"process_redis_events: {len(seen)} processed, retried {failed}, ok={ok}",
        r if not ok else "",
    )
    return 0 if ok else 1


sys.exit(asyncio.run(main()))
