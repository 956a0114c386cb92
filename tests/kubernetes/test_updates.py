"""Rolling updates of the manifests' pods, as Kubernetes does them, during the
change of the password that docs/operate/kubernetes.md describes."""

import json
import os
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from threading import Event

import pytest
from redis import AuthenticationError, RedisError

from felixresp.tasks import App
from tests.kubernetes.conftest import PASSWORD
from tests.kubernetes.manifests import container, objects
from tests.kubernetes.service import ADDRESS
from tests.shards.nodes import key_in
from tests.support import waiting
from tests.support.password_change import commands

pytestmark = pytest.mark.long
NEW = "newsecret"
ACCEPT_BOTH, ADD_KEY, DROP_OLD, REPLACE_KEY, RESTART = commands("kubernetes", NEW)
STREAMS = [key_in(shard, 8, "jobs") for shard in range(8)]
PAUSE_S = 0.02  # Between a client's writes.
GAP_MAX_S = 1.0
HANDOVERS_S = 10.0  # The load goes on while the last node gets its shards back.


@pytest.fixture
def enqueue():
    """Enqueues a job for examples/fastapi_shop, whose result is "N owes 1". It has
    the new password."""
    app = App(f"redis://:{NEW}@{ADDRESS}", enqueue_timeout=90)

    @app.task(queue="invoices", name="shop.write_invoice")
    def write_invoice(order: dict) -> str: ...

    yield lambda n: write_invoice.enqueue({"customer": str(n), "prices": [1]})
    app.close()


def run(cluster, command):
    match shlex.split(command):
        case ["kubectl", "patch", "secret", name, "-p", patch]:
            cluster.secrets[name] |= json.loads(patch)["stringData"]
        case words:
            with cluster.client() as client:
                client.execute_command(*words)


def accept_both(cluster):
    run(cluster, ACCEPT_BOTH)
    cluster.password = NEW


def switch_workers(cluster, workload, pods):
    run(cluster, ADD_KEY)
    container(workload)["env"][0]["valueFrom"]["secretKeyRef"]["key"] = "password-2"
    cluster.update(workload, pods)


def drop_old(cluster):
    run(cluster, DROP_OLD)
    run(cluster, REPLACE_KEY)


def check_old_is_refused(cluster):
    with cluster.client() as client, pytest.raises(AuthenticationError):
        client.auth(PASSWORD)


def write(cluster, stream, done):
    """When each entry was acknowledged, by ID."""
    times = {}
    with cluster.client() as client:
        while not done.wait(PAUSE_S):
            try:
                id_ = client.xadd(stream, {"n": len(times)})
            except AuthenticationError:
                raise
            except RedisError:
                continue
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
    accept_both(cluster)

    with ThreadPoolExecutor(len(STREAMS) + 1) as threads:
        began = time.monotonic()
        writers = {s: threads.submit(write, cluster, s, done) for s in STREAMS}
        producer = threads.submit(produce, enqueue, done)
        try:
            switch_workers(cluster, *workers)
            drop_old(cluster)
            assert RESTART.endswith(f"statefulset/{nodes[0]['metadata']['name']}")
            cluster.update(*nodes)
            time.sleep(HANDOVERS_S)
        finally:
            ended = time.monotonic()
            done.set()

    check_results(producer.result())
    check_old_is_refused(cluster)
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
    accept_both(cluster)
    drop_old(cluster)
    jobs = [enqueue(0)]
    assert lag() > int(trigger["metadata"]["activationLagCount"])  # As KEDA compares.
    jobs += [enqueue(number) for number in range(1, 20)]
    cluster.update(*server)
    assert lag() == len(jobs)

    cluster.apply("workers")
    check_results(jobs)
    assert lag() == 0


def test_one_server_gets_a_new_password_without_a_restart(cluster, enqueue):
    cluster.apply("server")
    workers, done = cluster.apply("workers"), Event()
    accept_both(cluster)

    with ThreadPoolExecutor(1) as threads:
        producer = threads.submit(produce, enqueue, done)
        try:
            switch_workers(cluster, *workers)
            drop_old(cluster)
        finally:
            done.set()

    jobs = producer.result()
    check_results([*jobs, enqueue(len(jobs))])
    check_old_is_refused(cluster)
