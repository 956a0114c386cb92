"""When a late shard counts as down, while links to it are being opened."""

import asyncio
import time
from contextlib import ExitStack

import pytest

from felixresp.router import dialer, health
from felixresp.router.health import Health
from tests.router.running import RunningRouter, map_of, shard
from tests.shards.nodes import key_in
from tests.support.certificates import Authority
from tests.support.needs import needs
from tests.support.waiting import WAIT_S, until

STREAMS = [key_in(number, 2).encode() for number in (0, 1)]


@pytest.mark.parametrize(
    ("probed_s", "opened_s", "is_down"),
    [
        (None, 9, False),
        (5, 4, False),
        (5, 6, True),
        (5, None, True),
        (None, None, True),
    ],
    ids=["unprobed", "ahead of the probe", "behind it", "frozen", "frozen in TLS"],
)
def test_only_links_ahead_of_the_probe_keep_a_shard_from_being_down(
    probed_s, opened_s, is_down, monkeypatch
):
    async def run():
        now_s = 1
        monkeypatch.setattr(health, "seconds", lambda: now_s)
        shards = Health(asyncio.get_running_loop(), lambda _: asyncio.Event().wait())
        shards.suspect(0)
        if probed_s:
            now_s = probed_s
            shards.note_probe(0)
        now_s = 10
        if opened_s:
            shards.note_sign_of_life(0, opened_s)
        await asyncio.sleep(0)
        return shards.is_down(0)

    assert asyncio.run(run()) == is_down


def tls_settings(directory, name="authority"):
    authority = Authority(directory, name)
    certificate, key = map(str, authority.issue(f"server-of-{name}"))
    return {
        "tls_cert_file": certificate,
        "tls_key_file": key,
        "tls_ca_cert_file": str(authority.file),
        "tls_port": 1,  # So the ports of shards speak TLS.
    }


def start_router(stack, shards, settings):
    """Its own port is a plain one, and the shards are those of another node."""
    router = RunningRouter(map_of(*(each.port for each in shards)), **settings)
    return stack.enter_context(router)


@pytest.mark.slow
@needs("openssl")
def test_a_shard_that_is_busy_with_handshakes_is_not_left_out(tmp_path, monkeypatch):
    # Longer than the stalls of a busy machine.
    monkeypatch.setattr(dialer, "HOLD_S", WAIT_S)
    monkeypatch.setattr(health, "_DOWN_S", 2.5)
    settings = tls_settings(tmp_path)
    with ExitStack() as stack:
        shards = [stack.enter_context(shard(id_, 2, **settings)) for id_ in (0, 1)]
        router = start_router(stack, shards, settings)
        producer = router.connect()
        for stream in STREAMS:
            producer.call(b"XADD", stream, b"*", b"to", b"ann")
        workers = []
        for _ in range(20):  # One by one, so that each has a link to shard 0 only.
            workers.append(router.connect())
            workers[-1].call(b"XLEN", STREAMS[0])
        slow_down_hellos(shards[1].server.certificates, monkeypatch)

        for worker in workers:
            worker.send(b"XREAD", b"STREAMS", *STREAMS, b"0", b"0")

        assert {worker.read().raw[:2] for worker in workers} == {b"*2"}


@needs("openssl")
def test_a_shard_whose_handshakes_fail_is_down(tmp_path):
    ours, theirs = tls_settings(tmp_path), tls_settings(tmp_path, "other")
    with ExitStack() as stack:
        router = start_router(stack, [stack.enter_context(shard(0, 1, **theirs))], ours)
        router.connect().send(b"PING")

        until(lambda: router.router.health.is_down(0))


def slow_down_hellos(certificates, monkeypatch):
    """As on a machine with little CPU: the probe waits for longer than _DOWN_S."""
    submit = certificates._hello_worker.submit

    def submit_after_work(*call):
        submit(time.sleep, 0.3)
        return submit(*call)

    monkeypatch.setattr(certificates._hello_worker, "submit", submit_after_work)
