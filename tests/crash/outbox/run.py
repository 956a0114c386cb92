"""Kill relays, the server and the application's PostgreSQL, which is behind PgBouncer.

Each committed order must have one entry, in its key's order, and no other order any.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from unittest.mock import patch

import psycopg
import redis

from felixresp.tasks import outbox_sql
from tests.crash.failover.owners import Servers
from tests.crash.outbox import sample
from tests.support.databases import pgbouncer
from tests.support.postgresql import Pair, Postgres, execute, query
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import until
from tests.tasks.worker.conftest import Command

KINDS = "relay", "server", "database"
_WRITERS = 3


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--kills", type=int, default=30)
    parser.add_argument("--failover", action="store_true", help="over PostgreSQL")


def main(options: argparse.Namespace) -> int:
    plan = (KINDS * options.kills)[: options.kills]
    counts, violations = run(plan, failover=options.failover)
    print(counts, *(f"violation: {text}" for text in violations[:20]), sep="\n")
    return 1 if violations else 0


def run(plan: Sequence[str], *, failover: bool) -> tuple[dict[str, int], list[str]]:
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        directory = Path(name)
        ports, kill_server = _servers(stack, directory, failover=failover)
        postgres = stack.enter_context(Postgres())
        execute(
            postgres.url, f"CREATE TABLE orders (id int); {outbox_sql('postgresql')}"
        )
        port = stack.enter_context(pgbouncer(postgres.port))
        url = postgres.url.replace(str(postgres.port), str(port))
        with patch.dict(os.environ, SHOP=url):
            for number, port in enumerate(ports):
                (home := directory / str(number)).mkdir()
                words = [f"{sample.__name__}:app", "--queues=idle", "--processes=1"]
                stack.callback(Command(home, f"redis://{HOST}:{port}", words).stop)

        def kill_relay() -> None:
            files = [directory / str(number) / "die" for number in range(len(ports))]
            for file in files:
                file.touch()
            until(lambda: not all(file.exists() for file in files))
            for file in files:
                file.unlink(missing_ok=True)

        def crash_database() -> None:
            postgres.stop("immediate")
            postgres.start()

        kills = {"relay": kill_relay, "server": kill_server, "database": crash_database}
        _disturb(url, postgres, [kills[kind] for kind in plan])
        orders = {id_ for (id_,) in query(postgres.url, "SELECT id FROM orders")}
        return _judge(ports[0], orders)


def _servers(
    stack: ExitStack, directory: Path, *, failover: bool
) -> tuple[Sequence[int], Callable[[], None]]:
    """The ports for two workers, and what kills the primary."""
    if failover:
        servers = stack.enter_context(
            Servers(directory, stack.enter_context(Pair()).url)
        )
        return servers.ports[:2], servers.kill
    port = free_port()
    started = [stack.enter_context(ServerProcess.start(directory / "data", port=port))]

    def kill() -> None:
        started.pop().kill()
        again = ServerProcess.start(directory / "data", port=port)
        started.append(stack.enter_context(again))

    return [port, port], kill


def _disturb(url: str, postgres: Postgres, kills: Sequence[Callable[[], None]]) -> None:
    """Return when the outbox is empty."""

    def has_moved(seq: int) -> bool:
        time.sleep(0.2)
        return not query(
            postgres.url, f"SELECT 1 FROM felixresp_outbox WHERE seq <= {seq}"
        )

    def catch_up() -> None:
        ((seq,),) = query(postgres.url, "SELECT max(seq) FROM felixresp_outbox")
        until(lambda: has_moved(seq or 0))

    enough = threading.Event()
    with ThreadPoolExecutor(_WRITERS) as threads:
        writers = [threads.submit(_write, url, at, enough) for at in range(_WRITERS)]
        try:
            for number, kill in enumerate(kills):
                kill()
                # Every other kill comes before the last one is overcome.
                if number % 2:
                    catch_up()
        finally:
            enough.set()
    for writer in writers:
        writer.result()
    catch_up()


def _write(url: str, writer: int, enough: threading.Event) -> None:
    """Every other order has the writer's key. Each fifth is rolled back."""
    orders, dice = count(writer, _WRITERS), random.Random(writer)
    while not enough.wait(0.1):
        with (
            suppress(psycopg.OperationalError, psycopg.InterfaceError),
            psycopg.connect(url, prepare_threshold=None) as connection,
        ):
            while not enough.is_set():
                order, key = next(orders), dice.choice(["", str(writer)])
                connection.execute("INSERT INTO orders VALUES (%s)", [order])
                sample.send.using(connection=connection, key=key).enqueue(order)
                time.sleep(dice.uniform(0, 0.1))  # Others commit higher rows meanwhile.
                (connection.commit if order % 5 else connection.rollback)()


def _judge(port: int, orders: set[int]) -> tuple[dict[str, int], list[str]]:
    by_key: defaultdict[str, list[int]] = defaultdict(list)
    repeats = 0
    with redis.Redis(HOST, port, decode_responses=True) as client:
        for stream in filter(client.exists, sample.send.queue.streams):
            repeats += client.xinfo_stream(stream)["iids-duplicates"]
            for _, fields in client.xrange(stream):
                by_key[fields.get("key", "")] += json.loads(fields["args"])
    entries = Counter(order for some in by_key.values() for order in some)
    violations = [
        f"order {order} has {entries[order]} entries"
        for order in orders | entries.keys()
        if entries[order] != (order in orders)
    ]
    violations += [
        f"key {key} is out of order"
        for key, some in by_key.items()
        if key and some != sorted(some)
    ]
    return {"orders": len(orders), "repeats dropped": repeats}, violations
