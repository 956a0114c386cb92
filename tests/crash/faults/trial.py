"""One case: run a phase, inject one fault at one point, and check the promises."""

from __future__ import annotations

import socket
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP

from tests.crash.faults.cases import Case
from tests.crash.faults.cluster import CPUS, Cluster, Server, Violation
from tests.crash.faults.phases import PHASES
from tests.crash.faults.points import Namer, Point
from tests.crash.faults.workload import Workload
from tests.storage.postgresql.messages import Message
from tests.storage.postgresql.proxy import Verdict
from tests.support.server_process import HOST

# Preparing is CPU-bound. With few at a time, a slow machine starts cases more slowly.
_PREPARING = threading.Semaphore(2 * CPUS)
_RECORD_S = 3.0  # A phase includes what servers do this long after its last request.
_REACH_S = 10.0  # A case waits this long for its point after the last request.
_OUTAGE_S = 3.0  # The least that a freeze or a partition lasts: longer than a lease.
_STALE_READ_S = 2.0  # A partitioned server need not answer at all.


class Trial:
    """Without a case it injects nothing, and only records the points of the phase."""

    def __init__(
        self, url: str, logs: Path, seed: int, phase: str, case: Case | None = None
    ) -> None:
        self.points: list[Point] = []
        self.injected = threading.Event()
        self._phase = PHASES[phase]
        self._case = case
        self._logs = logs
        self._namer = Namer(phase)
        self._work = Workload(seed)
        self._cluster = Cluster(url, logs, self._on_message)
        self._armed = False
        self._lock = threading.Lock()
        self._trace: list[str] = []
        self._began_s = self._injected_s = time.monotonic()
        self._old_clients: dict[str, socket.socket] = {}
        self._background = ThreadPoolExecutor(1)
        self._outage: Future[None] | None = None
        self._thawed = threading.Event()

    def run(self) -> None:
        """Raises Violation."""
        with ExitStack() as stack:
            stack.callback(self._write_trace)
            stack.enter_context(self._cluster)
            stack.enter_context(self._background)
            steps = self._phase(self._cluster, self._work)
            with _PREPARING:
                next(steps)
            for server in self._cluster.available:
                self._old_clients[server.name] = stack.enter_context(_connect(server))
            self._armed = True
            try:
                next(steps, None)
                self.injected.wait(_RECORD_S if self._case is None else _REACH_S)
            finally:
                with self._lock:
                    self._armed = False
                if self._outage is not None:
                    self._outage.result()  # Its violation is the cause of any other.
            if self.injected.is_set() or self._case is None:
                self._check()

    def _on_message(self, name: str, message: Message) -> Verdict:
        """Runs on the proxies' threads."""
        with self._lock:
            self._note(
                f"{name} #{message.connection} {message.kind}", message.statement
            )
            if not self._armed:
                return Verdict.PASS
            point = self._namer.point(name, message)
            self.points.append(point)
            if self._case is None or point != self._case.point:
                return Verdict.PASS
            self._armed = False
            fault = self._case.fault
            self._note(f"INJECTED {fault}")
            self._injected_s = time.monotonic()
            self._inject(fault, name)
            self.injected.set()
        if fault == "freeze":
            self._thawed.wait()
            return Verdict.PASS
        return Verdict.CUT if fault == "cut" else Verdict.SILENCE

    def _inject(self, fault: str, name: str) -> None:
        cluster = self._cluster
        server = cluster.wait(f"{name} to start", lambda: cluster.servers.get(name))
        if fault == "freeze":
            server.process.send_signal(SIGSTOP)
        server.proxy.partitioned = fault == "partition"
        if fault in {"silence-all", "partition"}:
            server.proxy.silence_all()
        if fault in {"freeze", "partition"}:
            server.unreachable = True
            self._outage = self._background.submit(self._fail_over, server)

    def _fail_over(self, victim: Server) -> None:
        """Another server must take writes, and the victim must not hide them."""
        cluster, until_s = self._cluster, time.monotonic() + _OUTAGE_S
        try:
            if not cluster.available:
                cluster.start("spare")
            cluster.wait_for_one_primary("another server to take over")
            time.sleep(max(0, until_s - time.monotonic()))
            cluster.retry(
                "a commit during the outage", lambda wire: wire.call("SET", "mark", 1)
            )
            self._expect_no_stale_read(victim)
        finally:
            self._thaw(victim)
            cluster.end_outage(victim)
            self._note("OUTAGE OVER")

    def _expect_no_stale_read(self, victim: Server) -> None:
        """A frozen server finds the reads waiting when it continues. An error, a closed
        connection and no reply are all right."""
        with ExitStack() as stack:
            old = self._old_clients.get(victim.name)
            clients = [] if old is None else [old]
            with suppress(OSError):
                clients.append(stack.enter_context(_connect(victim)))
            for client in clients:
                with suppress(OSError):
                    client.sendall(b"GET mark\r\n")
            self._thaw(victim)
            for client in clients:
                with suppress(OSError):
                    if client.recv(1024).startswith(b"$-1"):
                        msg = f"{victim.name} answered a stale read"
                        raise Violation(msg)

    def _thaw(self, victim: Server) -> None:
        victim.process.send_signal(SIGCONT)
        self._thawed.set()

    def _check(self) -> None:
        cluster, work = self._cluster, self._work
        # A fault in a heartbeat or a poll shows only when a lease would have expired.
        time.sleep(max(0, self._injected_s + _OUTAGE_S - time.monotonic()))
        cluster.retry("a commit after the fault", work.add)
        cluster.wait_for_one_primary()
        cluster.retry("reads after the fault", work.verify)
        cluster.check_running()
        for server in cluster.available[::-1]:
            cluster.end(server.name, SIGKILL)
        cluster.start("fresh")
        cluster.retry("a fresh server to load the data", work.verify)
        cluster.retry("deliveries", work.verify_deliveries)

    def _note(self, event: str, statement: str = "") -> None:
        after_s = time.monotonic() - self._began_s
        self._trace.append(f"{after_s:7.3f} {event} {statement[:100]}\n")

    def _write_trace(self) -> None:
        (self._logs / "messages.log").write_text("".join(self._trace))


def _connect(server: Server) -> socket.socket:
    """Without a handshake, which a frozen server would not answer."""
    return socket.create_connection((HOST, server.process.port), _STALE_READ_S)
