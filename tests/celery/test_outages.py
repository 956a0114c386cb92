"""A worker goes on consuming after its server restarts or fails over, and on shards."""

from __future__ import annotations

import pytest

from tests.celery.running import ALONE, PREFETCHING, Shop
from tests.shards.nodes import Node, key_in
from tests.storage.postgresql.proxy import Proxy
from tests.support.postgresql import new_database, store_flags
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.slow


def through_an_outage(shop, name, outage):
    """Tasks in each state before it, and one from afterwards, run once."""
    shop.send("hold", name)
    until(lambda: shop.starts(name))
    names = [f"{name}-{number}" for number in range(7)]
    for one in names[:5]:
        shop.send("note", one)
    shop.send("note", names[5], countdown=1)

    outage()
    shop.send("note", names[6])
    shop.release(name)

    until(lambda: set(names) <= set(shop.starts()))
    shop.until_idle()
    assert (sorted(shop.starts()), shop.dead_letters()) == ([name, *names], [])


@pytest.mark.parametrize(
    ("pool", "end"), [("prefork", "kill"), ("gevent", "terminate")]
)
def test_a_restart(tmp_path, pool, end):
    with Shop(tmp_path, port := free_port()) as shop:

        def start():
            return shop.enter_context(ServerProcess.start(tmp_path / "data", port=port))

        server = start()
        shop.worker(*ALONE, PREFETCHING, f"--pool={pool}")

        through_an_outage(shop, "task", lambda: (getattr(server, end)(), start()))

        until(lambda: shop.app.control.ping(limit=1))


def test_tasks_that_end_during_an_outage_wait_for_the_server(shop, server):
    refused = []

    def breaks(data, _from_server):
        """More often than Celery retries by itself."""
        for command in (b"\nGET\r", b"\nXADD\r"):
            if command in data and refused.count(command) < 5:
                refused.append(command)
                return True
        return False

    address = f"://{HOST}:{shop.enter_context(Proxy(server.port, breaks)).port}"
    note = shop.variant(result_backend=server.url).tasks["note"]
    result = (note.si("first") | note.si("second")).delay()

    shop.worker(
        *ALONE, broker_url=f"felixresp{address}", result_backend=f"redis{address}"
    )

    result.get(WAIT_S)
    shop.until_idle()
    assert (shop.starts(), shop.dead_letters()) == (["first", "second"], [])
    assert len(refused) == 10


def test_a_failover_over_postgresql(postgres, tmp_path):
    with new_database(postgres) as url:
        flags = store_flags(url)
        with (
            ServerProcess.start(tmp_path / "first", *flags) as primary,
            ServerProcess.start(tmp_path / "second", *flags) as standby,
        ):
            both = ";".join(f"felixresp://{HOST}:{x.port}" for x in (primary, standby))
            with Shop(tmp_path, standby.port, broker_url=both) as shop:
                shop.worker(*ALONE)

                through_an_outage(shop, "task", primary.kill)


def test_database_0_of_shards_without_lua(tmp_path):
    queues = [key_in(shard, 2, "queue") for shard in range(2)]
    with Node(tmp_path / "data") as node, Shop(tmp_path, node.port) as shop:
        shop.client.execute_command("ACL SETUSER default -@scripting")
        shop.worker(f"--queues={','.join(queues)}", "--without-mingle")
        for queue in queues:
            shop.send("note", queue, queue=queue, priority=5, countdown=0.1)
            shop.send("note", "purged", queue=queue, countdown=3600)

        until(lambda: sorted(shop.starts()) == sorted(queues))

        assert shop.app.control.ping(limit=1, timeout=WAIT_S)
        with shop.app.connection() as connection:
            for queue in queues:
                shop.until_idle(queue)
                assert connection.default_channel.queue_purge(queue) == 1
