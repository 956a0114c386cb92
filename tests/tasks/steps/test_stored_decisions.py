"""The manual's way to keep a replay on the path that a timeout has chosen."""

import asyncio
import textwrap
import threading
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from felixresp.tasks import current_job
from tests.docs.support.pages import Page


@pytest.mark.parametrize("is_async", [False, True])
def test_an_undone_order_is_not_shipped(run, shop, is_async):
    def charge(_) -> None:
        assert is_released.wait(30)
        shop.effects.append("charge")

    def release(_) -> None:
        shop.effects.append("release")
        is_released.set()

    def plain(_):
        with ThreadPoolExecutor() as pool:
            names["decide"](current_job(), pool=pool)
        current_job().sleep("pause", 60)

    async def awaiting(_):
        job = current_job()
        charging = asyncio.create_task(asyncio.to_thread(job.step, "charge", charge, 1))
        await names["decide"](job, charging=charging)
        await charging
        await job.asleep("pause", 60)

    is_released = threading.Event()
    page = Page("reference/jobs/workflows.md")
    code = page.blocks("python", "Timeouts around parallel steps")[is_async]
    body = textwrap.indent(code.replace("timeout=5", "timeout=0.2"), "    ")
    head = "async def decide(job, charging):" if is_async else "def decide(job, pool):"
    names = {"asyncio": asyncio, "wait": wait, "order": "ship", "ship": shop.effect}
    names |= {"charge": charge, "release": release}
    exec(f"{head}\n{body}", names)

    assert run(awaiting if is_async else plain) == ["done"]
    assert shop.effects == ["release", "charge"]
