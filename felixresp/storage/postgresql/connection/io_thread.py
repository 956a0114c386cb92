"""A thread with its own event loop, which runs while the server's loop is blocked."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from threading import Thread
from typing import Any

from felixresp.storage.postgresql.connection.resolver import ResolvingLoop
from felixresp.system.liveness import may_block


class IOThread:
    def __init__(self) -> None:
        self._loop = ResolvingLoop()
        self._thread = Thread(
            target=self._loop.run_forever, name="postgresql", daemon=True
        )
        self._thread.start()

    def call[T](
        self, work: Coroutine[Any, Any, T], timeout_s: float | None = None
    ) -> T:
        """Run the coroutine and block for its result. On a timeout it is cancelled."""
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            with may_block():
                return future.result(timeout_s)
        except TimeoutError:
            future.cancel()
            raise
        finally:
            # The future holds the error, whose traceback holds this frame: a cycle.
            del future

    def start[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
        """Run the coroutine; the future belongs to the caller's event loop."""
        return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self._loop))

    def close(self) -> None:
        """Cancel all tasks and stop the thread."""
        self.call(_cancel_others())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


async def _cancel_others() -> None:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    await asyncio.sleep(0)  # Lets terminated connections close.
