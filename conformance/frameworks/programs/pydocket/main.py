"""pydocket (docket): immediate + scheduled + retried tasks; worker in process."""

import asyncio
import sys
import uuid
from datetime import UTC, datetime, timedelta

from docket import Docket, Retry, Worker
from harness import LIMIT, URL, N

seen: list[int] = []
fails: list[int] = []


async def work(i: int) -> None:
    seen.append(i)


async def flaky(i: int, retry: Retry = Retry(attempts=3)) -> None:  # noqa: ARG001, B008
    if i not in fails:
        fails.append(i)
        msg = "first attempt fails"
        raise RuntimeError(msg)
    seen.append(i)


async def main() -> int:
    async with Docket(name="dk-" + uuid.uuid4().hex[:8], url=URL) as docket:
        docket.register(work)
        docket.register(flaky)
        soon = datetime.now(UTC) + timedelta(seconds=1)
        for i in range(N):
            if i % 10 == 8:
                await docket.add(work, when=soon)(i)  # delayed
            elif i % 10 == 9:
                await docket.add(flaky)(i)  # retried once
            else:
                await docket.add(work)(i)
        async with Worker(
            docket, concurrency=10, minimum_check_interval=timedelta(milliseconds=50)
        ) as worker:
            await asyncio.wait_for(worker.run_until_finished(), LIMIT)
    ok = sorted(seen) == list(range(N))
    print(f"pydocket: {len(seen)} processed, {len(set(seen))} distinct, ok={ok}")
    return 0 if ok else 1


sys.exit(asyncio.run(main()))
