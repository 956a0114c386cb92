"""An event loop whose clock moves only when a test moves it."""

import asyncio

from felixresp.server.net.event_loop import Loop
from tests.support.waiting import Deadline


class _ManualLoop(Loop):
    now_s = 1000.0

    def time(self):
        return self.now_s


async def reach(condition):
    """Run the loop until the condition is true."""
    deadline = Deadline()
    while not condition():
        deadline.check()
        await asyncio.sleep(0)


async def advance(seconds):
    asyncio.get_running_loop().now_s += seconds
    for _ in range(10):  # Turns of the loop, in which timers and their tasks run.
        await asyncio.sleep(0)


def run_manually(story):
    async def watch():
        task = asyncio.create_task(story)
        await reach(task.done)
        return task.result()

    with asyncio.Runner(loop_factory=_ManualLoop) as runner:
        return runner.run(watch())
