"""Neither a silent address of PostgreSQL's name nor a slow lookup hides it."""

import asyncio
import socket
import subprocess
from contextlib import ExitStack, suppress

import pytest
from redis import Redis

from felixresp.storage.postgresql.connection import connecting
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.connection.resolver import (
    ResolvingLoop,
    run_with_resolver,
)
from tests.shards.nodes import Node
from tests.support.cycles import no_cycles
from tests.support.fork_server import FELIXRESP
from tests.support.needs import MOUNT_NAMESPACE, needs
from tests.support.postgresql import Postgres, execute, store_flags
from tests.support.server_process import HOST, free_port
from tests.support.waiting import WAIT_S

pytestmark = pytest.mark.slow
SILENT, OTHER = "127.0.0.2", "127.0.0.3"
TIMEOUT_S = 1.0


@pytest.fixture
def listen():
    """Opens a port that accepts connections, and never answers."""
    with ExitStack() as stack:
        yield lambda *at, **options: stack.enter_context(
            socket.create_server(at, **options)
        )


def count_connections(listener):
    listener.setblocking(False)
    count = 0
    while True:
        try:
            listener.accept()[0].close()
        except BlockingIOError:
            return count
        count += 1


def drop_packets(listen, host, port):
    """A full backlog drops further connections."""
    listen(host, port, backlog=0)
    return socket.create_connection((host, port), WAIT_S)


async def reach(address, timeout_s):
    """The host that has answered."""
    connection = await address.connect(timeout_s, {})
    host, _ = connection._transport.get_extra_info("peername")
    await connection.close()
    return host


def reach_once(url):
    """With one call, as a checkpoint or a tool makes."""
    return run_with_resolver(reach(Address(url), TIMEOUT_S))


def test_an_address_that_drops_packets_is_skipped(postgres, dns, listen):
    dns.answer = [SILENT, HOST]
    with drop_packets(listen, SILENT, postgres.port):
        assert reach_once(postgres.url.replace(HOST, dns.name)) == HOST


def test_a_silent_address_stays_last_in_any_answer(postgres, dns, listen):
    url, silent = postgres.url.replace(HOST, dns.name), listen(SILENT, postgres.port)

    for dns.answer in [[SILENT, HOST], [HOST, SILENT], [SILENT, HOST]]:
        assert reach_once(url) == HOST

    assert count_connections(silent) == 1


def test_a_silent_address_is_skipped_beside_a_silent_host(postgres, dns, listen):
    dns.answer = [SILENT, HOST]
    listen(SILENT, postgres.port), listen(OTHER, postgres.port)
    hosts = f"{OTHER}:{postgres.port},{dns.name}"

    assert reach_once(postgres.url.replace(HOST, hosts)) == HOST


@pytest.mark.parametrize("option", ["", "?target_session_attrs=read-write"])
def test_a_standby_does_not_replace_a_primary_that_was_silent(dns, listen, option):
    with Postgres() as primary, primary.standby("second") as standby:
        dns.answer = [OTHER, HOST]
        silent = listen(OTHER, standby.port)
        url = standby.url.replace(HOST, dns.name) + option

        for _ in range(2):
            with suppress(*connecting.PG_ERRORS):
                reach_once(url)

        assert count_connections(silent) == 2


def test_a_failure_restores_the_order_of_every_name(dns, listen):
    with Postgres() as primary, primary.standby("second") as standby:
        dns.answer = [OTHER, HOST]
        silent = listen(OTHER, standby.port)
        hosts = f"localhost:{standby.port},{dns.name}"  # A timeout swaps them.
        url = standby.url.replace(HOST, hosts) + "?target_session_attrs=read-write"

        for _ in range(3):
            with pytest.raises(connecting.PG_ERRORS):
                reach_once(url)

        assert count_connections(silent) == 3


@pytest.mark.parametrize(("count", "tried"), [(1, [1]), (2, [1, 1]), (4, [1, 1, 1, 0])])
def test_a_call_tries_each_address_once(dns, listen, monkeypatch, count, tried):
    monkeypatch.setattr(connecting, "_EXTRA_TRIES_MAX", 2)
    dns.answer, port = [f"127.0.0.{2 + n}" for n in range(count)], free_port()
    listeners = [listen(host, port) for host in dns.answer]

    with pytest.raises(TimeoutError):
        reach_once(f"postgresql://ann@{dns.name}:{port}/jobs")

    assert list(map(count_connections, listeners)) == tried


def test_a_slow_lookup_does_not_use_up_the_call(postgres, dns):
    dns.answer = [HOST]

    async def connect():
        address = Address(postgres.url.replace(HOST, dns.name))
        with dns.down():
            reaching = asyncio.create_task(reach(address, TIMEOUT_S))
            done, _ = await asyncio.wait([reaching], timeout=2 * TIMEOUT_S)
            assert not done
        return await reaching

    assert run_with_resolver(connect()) == HOST


def test_the_wait_for_a_lookup_ends_and_names_dns(dns):
    address = Address(f"postgresql://ann@{dns.name}/jobs")

    with dns.down(), pytest.raises(TimeoutError, match="check the name servers"):
        run_with_resolver(reach(address, 0.02))


def test_a_slow_lookup_does_not_hide_the_next_host(postgres, dns):
    url = postgres.url.replace("@", f"@{dns.name}:{postgres.port},")
    with dns.down():
        assert reach_once(url) == HOST


@pytest.mark.parametrize("answer", [[SILENT, HOST], socket.EAI_NONAME])
def test_a_failed_call_leaves_no_cycle(dns, listen, answer):
    async def connect():
        address = Address(f"postgresql://ann@{dns.name}:{port}/jobs")
        (error,) = await asyncio.gather(reach(address, 0.05), return_exceptions=True)
        assert isinstance(error, OSError)
        address.backoff.reset()
        await asyncio.sleep(0)  # Its socket closes then.

    dns.answer, port = answer, free_port()
    listen(SILENT, port), listen(HOST, port)
    with asyncio.Runner(loop_factory=ResolvingLoop) as runner:
        runner.run(connect())  # Imports leave cycles.
        with no_cycles():
            runner.run(connect())


@needs("tmpfs mounts", "initdb")
@pytest.mark.parametrize("shards", [0, 2])
def test_servers_and_tools_skip_a_silent_address(listen, tmp_path, shards):
    """With the system's resolver, which puts HOST first, and their own hosts file."""
    hosts, backup = tmp_path / "hosts", tmp_path / "backup"
    hosts.write_text(f"{HOST} localhost db.example\n{OTHER} db.example\n")
    mount = f'mount --bind {hosts} /etc/hosts && RESOLV_MULTI=on exec "$@"'
    wrapper = *MOUNT_NAMESPACE, "sh", "-c", mount, "sh"

    def run(*words):
        command = [*wrapper, *FELIXRESP, *words]
        done = subprocess.run(command, capture_output=True, timeout=WAIT_S, check=False)
        assert done.returncode == 0, done.stderr

    with Postgres(f"listen_addresses = '{OTHER}'") as postgres:
        silent = listen(HOST, postgres.port)
        url = postgres.url.replace(HOST, "db.example") + "?connect_timeout=1"
        execute(postgres.url.replace(HOST, OTHER), "create database copy")
        with (
            Node(tmp_path, shards, url, wrapper=wrapper) as node,
            Redis(HOST, node.port, socket_timeout=WAIT_S) as client,
        ):
            assert client.set("job", 1)
            assert client.save()
            run("backup", node.url, backup)
        copy, allow = store_flags(url.replace("/postgres?", "/copy?"))
        copy = copy.removeprefix("--store=")
        run("restore", backup, copy, allow)
        if shards:
            run("shards", "grow", copy, "4", allow)
            run("shards", "list", copy)

        assert count_connections(silent) >= 2
