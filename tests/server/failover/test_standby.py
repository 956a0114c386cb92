"""Several servers, one store. tests/crash/failover/owners.py ends the primary."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.crash.failover import owners
from tests.crash.load import Load, read_final
from tests.crash.report import Report
from tests.support.postgresql import Postgres, store_flags
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import until


@pytest.fixture
def start(database: str, tmp_path: Path) -> Iterator[Callable[[], ServerProcess]]:
    """The first owns the data, the next ones stand by."""
    with ExitStack() as stack:
        yield lambda: stack.enter_context(
            ServerProcess.start(tmp_path, *store_flags(database), port=free_port())
        )


@pytest.mark.slow
@pytest.mark.usefixtures("postgresql")
def test_an_outage_of_postgresql_moves_nothing(tmp_path: Path) -> None:
    with Postgres() as postgres, ExitStack() as stack:
        flags = tmp_path, *owners.FLAGS, *store_flags(postgres.url)
        owner, other = (
            stack.enter_context(ServerProcess.start(*flags)) for _ in range(2)
        )
        with Load([other.port]) as load:
            load.wait(20)
            postgres.stop("immediate")
            once = Retry(NoBackoff(), 0)
            held = redis.Redis(port=owner.port, retry=once, socket_timeout=5)
            # It is held for longer than a dead owner is waited for.
            with held, pytest.raises((redis.ConnectionError, redis.TimeoutError)):
                held.set("k", "v")
            postgres.start()
            load.wait(20)
            history = load.finish()
        report = Report([], history, read_final(other.port), owners.VISIBILITY_MS)
        lines = [*owner.lines, *other.lines]

    assert report.violations == []
    assert sum("ready on" in line for line in lines) == 1


def test_the_owner_knows_the_clients_that_others_pass_on(
    start: Callable[[], ServerProcess],
) -> None:
    owner, other = start(), start()
    with redis.Redis(port=other.port, decode_responses=True) as client:
        client.ping()
        (connection,) = client.connection_pool._available_connections
        host, port = connection._sock.getsockname()

        with redis.Redis(port=owner.port, decode_responses=True) as direct:
            shown = [row["addr"] for row in direct.client_list()]

    assert f"{host}:{port}" in shown


@pytest.mark.slow
def test_the_owner_tells_how_many_stand_by(start: Callable[[], ServerProcess]) -> None:
    owner, other = start(), start()
    with redis.Redis(port=owner.port) as client:

        def standing_by() -> int:
            return int(client.info("replication")["servers_standing_by"])

        until(lambda: standing_by() == 1)
        other.kill()
        until(lambda: standing_by() == 0)


def test_the_time_of_recovery_leaves_out_the_time_as_a_standby(
    start: Callable[[], ServerProcess],
) -> None:
    owner, other = start(), start()
    with redis.Redis(port=other.port) as client:
        assert client.blpop("nothing", 1) is None
    stopped_s = time.monotonic()

    owner.terminate()

    (line,) = until(lambda: [line for line in other.lines if "ready on" in line])
    *_, took_s = line.partition(" s. Ready")[0].split()
    assert float(took_s) <= time.monotonic() - stopped_s + 0.01  # It is rounded.
