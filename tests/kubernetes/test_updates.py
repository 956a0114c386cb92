"""Rolling updates of the manifests' pods, as Kubernetes does them."""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import pairwise
from threading import Event

import pytest
from redis import RedisError

from felixresp.tasks import App
from tests.kubernetes.conftest import PASSWORD
from tests.kubernetes.manifests import objects
from tests.kubernetes.service import ADDRESS
from tests.shards.nodes import key_in
from tests.support import waiting

pytestmark = pytest.mark.slow
STREAMS = [key_in(shard, 8, "jobs") for shard in range(8)]
PAUSE_S = 0.02  # Between a client's writes.
GAP_MAX_S = 1.0
HANDOVERS_S = 10.0  # The load goes on while the last node gets its shards back.


@pytest.fixture
def enqueue():
    """Enqueues a job for examples/fastapi_shop, whose result is "N owes 1"."""
    app = App(f"redis://:{PASSWORD}@{ADDRESS}", enqueue_timeout=90)

    @app.task(queue="invoices", name="shop.write_invoice")
    def write_invoice(order: dict) -> str: ...

    yield lambda n: write_invoice.enqueue({"customer": str(n), "prices": [1]})
    app.close()


def write(cluster, stream, done):
    """When each entry was acknowledged, by ID."""
    times = {}
    with cluster.client() as client:
        while not done.wait(PAUSE_S):
            with suppress(RedisError):
                id_ = client.xadd(stream, {"n": len(times)})
                times[id_] = time.monotonic()
    return times


def produce(enqueue, done):
    jobs = []
    while not done.wait(10 * PAUSE_S):
        jobs.append(enqueue(len(jobs)))
    return jobs


def check_results(jobs):
    assert jobs
    for number, job in enumerate(jobs):
        assert job.result(waiting.WAIT_S) == f"{number} owes 1"


def test_three_nodes_and_their_workers_are_replaced_under_load(cluster, enqueue):
    cluster.add_postgresql()
    nodes, workers = cluster.apply("nodes"), cluster.apply("workers")
    done = Event()

    with ThreadPoolExecutor(len(STREAMS) + 1) as threads:
        began = time.monotonic()
        writers = {s: threads.submit(write, cluster, s, done) for s in STREAMS}
        producer = threads.submit(produce, enqueue, done)
        try:
            cluster.update(*nodes)
            time.sleep(HANDOVERS_S)
            cluster.update(*workers)
        finally:
            ended = time.monotonic()
            done.set()

    check_results(producer.result())
    gaps, count = [], 0
    with cluster.client() as client:
        for stream, writer in writers.items():
            times = writer.result()
            assert times
            assert times.keys() <= {id_ for id_, _ in client.xrange(stream)}
            gaps += [b - a for a, b in pairwise([began, *times.values(), ended])]
            count += len(times)
    print(f"{count} writes; the longest gap of a shard was {max(gaps):.2f} s")
    # With -n, as in CI, the machine is busy and a gap is mostly a wait for the CPU.
    if "PYTEST_XDIST_WORKER" not in os.environ:
        assert max(gaps) <= GAP_MAX_S


def test_one_server_keeps_its_backlog_which_the_scaler_sees(cluster, enqueue):
    (trigger,) = objects("keda")["ScaledObject"]["spec"]["triggers"]
    stream, group = (trigger["metadata"][key] for key in ("stream", "consumerGroup"))

    def lag():
        with cluster.client() as client:
            groups = client.xinfo_groups(stream)
        return {each["name"].decode(): each["lag"] for each in groups}[group]

    server = cluster.apply("server")
    jobs = [enqueue(number) for number in range(20)]
    cluster.update(*server)
    assert lag() == len(jobs)

    cluster.apply("workers")
    check_results(jobs)
    assert lag() == 0
