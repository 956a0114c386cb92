"""Durable claims outlast a time in which no heartbeat could be served."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from felixresp.clock import SystemClock
from felixresp.config import Settings
from felixresp.engine.outages import GRACE_MS
from tests.server.running import RunningServer
from tests.support.memory_store import Deferred, MemoryStore
from tests.support.wire import named

pytestmark = pytest.mark.slow(everywhere=True)

CLAIM_MS, HEARTBEAT_MS, HOUR_MS, STEP_MS = 30_000, 10_000, 3_600_000, 500


class Queue:
    """A server whose clock only the test moves. Alice has claimed the only entry."""

    def __init__(self, stack, *settings, claim_ms=CLAIM_MS):
        self._stack, self.now_ms = stack, 1_800_000_000_000
        self.store = MemoryStore(Settings())
        self.start()
        call = self.client.call
        call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        call("XGROUP", "CONFIG", "SET", "s", "g", "durable-claims", "yes", *settings)
        call("XADD", "s", "1-1", "f", "v")
        self.alice = self.running.connect()
        (entry,) = self.alice.call("XPOLL", "s", "g", "alice", "VISIBILITY", claim_ms)
        self.receipt = named(entry[2])["receipt"]

    def start(self):
        clock = SystemClock(self._ns, self._ns)
        self.running = self._stack.enter_context(RunningServer(self.store, clock))
        self.client = self.running.connect()

    def _ns(self):
        return self.now_ms * 10**6

    def skip(self, ms):
        """The server does not run meanwhile."""

        def ring(server):
            self.now_ms += ms
            server.timers.timer.fire()

        self.running.look(ring)

    def run(self, ms):
        for _ in range(ms // STEP_MS):
            self.skip(STEP_MS)

    def crash(self, ms):
        self.running.kill()
        self.now_ms += ms
        self.start()

    def pause(self, ms):
        self.client.call("CLIENT", "PAUSE", ms, "WRITE")
        self.run(ms)

    def hold_commits(self, ms):
        self.store._deferred = Deferred()
        self.client.send("SET", "k", "v")
        self.running.until(lambda server: not server.dataset.committer.idle)
        self.run(ms)
        self.store._deferred = None
        self.running.look(lambda _: self.store.finish(1000))
        self.client.read()

    def fill_disk(self, ms):
        self.store.writable, self.store.exhausted = lambda: False, lambda: True
        self.running.look(lambda server: server.check_disk_space())
        committer = self.running.server.dataset.committer
        awaited = committer.watermark
        self.run(ms)
        assert committer.watermark == awaited  # Or else reads would wait for room.
        del self.store.writable, self.store.exhausted
        self.running.look(lambda server: server.check_disk_space())

    def disconnect(self):
        clients = self.running.look(lambda server: len(list(server.connections())))
        self.alice.close()
        self.running.until(lambda server: len(list(server.connections())) < clients)

    def is_redelivered(self):
        return bool(self.client.call("XPOLL", "s", "g", "bob"))

    def heartbeat(self):
        words = "XEXTEND", "s", "g", CLAIM_MS, "IDS", 1, self.receipt
        return self.client.call(*words) == [CLAIM_MS]


OUTAGES = Queue.crash, Queue.skip, Queue.pause, Queue.hold_commits, Queue.fill_disk


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.mark.parametrize("outage", OUTAGES)
@pytest.mark.parametrize("ms", [19_000, 25_000, 100_000])
def test_a_live_worker_has_time_for_its_heartbeat(stack, outage, ms):
    queue = Queue(stack)
    queue.run(HEARTBEAT_MS)

    outage(queue, ms)
    queue.run(11_000)  # A request's timeout, and the pause before the next.

    assert not queue.is_redelivered()
    assert queue.heartbeat()
    queue.run(CLAIM_MS - STEP_MS)
    assert not queue.is_redelivered()
    queue.run(2000)  # The outage counts no more.
    assert queue.is_redelivered()


@pytest.mark.parametrize("outage", OUTAGES)
def test_a_dead_workers_job_is_redelivered(stack, outage):
    queue = Queue(stack)

    outage(queue, 100_000)
    queue.run(CLAIM_MS + 1000)

    assert queue.is_redelivered()


@pytest.mark.parametrize("outage", [Queue.crash, Queue.skip])
def test_the_grace_period_is_no_longer_than_the_claim(stack, outage):
    queue = Queue(stack, claim_ms=3000)

    outage(queue, HOUR_MS)
    queue.run(1500)
    assert not queue.is_redelivered()
    queue.run(1500)

    assert queue.is_redelivered()


@pytest.mark.parametrize("outage", [Queue.crash, Queue.skip])
def test_an_outage_adds_no_more_than_the_grace_period(stack, outage):
    queue = Queue(stack, claim_ms=HOUR_MS)

    outage(queue, 2 * HOUR_MS)
    queue.run(GRACE_MS)

    assert queue.is_redelivered()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("outage", "up_ms"), [(Queue.crash, 2000), (Queue.skip, 0), (Queue.hold_commits, 0)]
)
def test_one_outage_after_another_keeps_no_claim_for_ever(stack, outage, up_ms):
    queue = Queue(stack)

    for _ in range(40):
        outage(queue, 4000)
        queue.run(up_ms)

    assert queue.is_redelivered()


@pytest.mark.parametrize("outage", [Queue.skip, Queue.pause])
def test_other_claims_get_no_grace_period(stack, outage):
    queue = Queue(stack, "durable-claims", "no")

    outage(queue, CLAIM_MS)

    assert queue.is_redelivered()


@pytest.mark.parametrize("is_back", [True, False])
def test_a_worker_that_gave_its_connection_up_has_time_to_reconnect(stack, is_back):
    queue = Queue(stack, "disconnect-grace-ms", 500, claim_ms=HOUR_MS)

    queue.skip(60_000)
    queue.disconnect()
    queue.run(GRACE_MS)
    assert not queue.is_redelivered()
    if is_back:
        queue.client.call("XPOLL", "s", "g", "alice")
    queue.run(1000)

    assert queue.is_redelivered() != is_back
