"""Producers repeat their orders while a worker and the server are killed."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
import redis

from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import WAIT_S, until
from tests.tasks.tracking import orders
from tests.tasks.tracking.conftest import records

ORDERS, PRODUCERS = 300, 8


@pytest.mark.slow
def test_each_order_has_one_job_and_one_record(start, tmp_path):
    port = free_port()
    seen = set()

    def produce():
        for n in range(ORDERS):
            seen.add((str(n), orders.pay.using(once=n).enqueue(n).id))

    def serve():
        return stack.enter_context(ServerProcess.start(tmp_path / "data", port=port))

    def work():
        return start("--processes", "1", app=f"{orders.__name__}:app", url=server.url)

    with ExitStack() as stack:
        server = serve()
        client = stack.enter_context(redis.from_url(server.url, decode_responses=True))
        orders.app.url = server.url
        stack.callback(orders.app.close)
        worker = work()
        orders.pay.using(once=0).enqueue(0).result(WAIT_S)
        pool = stack.enter_context(ThreadPoolExecutor(PRODUCERS))
        producers = [pool.submit(produce) for _ in range(PRODUCERS)]
        until(lambda: len(seen) > ORDERS / 3)
        server.kill()
        serve()
        until(lambda: len(seen) > ORDERS / 2)
        worker.process.kill()
        work()
        for producer in producers:
            producer.result(WAIT_S)
        streams = orders.app.queue("orders").streams
        until(lambda: not any(map(client.xlen, streams)))

        assert len(seen) == ORDERS
        assert sum(client.xinfo_stream(s)["entries-added"] for s in streams) == ORDERS
        assert sorted((one["once"], one["id"]) for one in records(client)) == sorted(
            seen
        )
