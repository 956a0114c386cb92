"""What a child costs beside a plain job, how joins grow, and what waiting jobs cost."""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from felixresp.client.round_trips import fields_of
from felixresp.tasks import App, current_job
from tests.bench.harness.process import memory_mb, wait_until_quiet
from tests.support.repository import ROOT
from tests.support.server_process import ServerProcess, environment

app = App()
_LIMIT_S = 3600
_IDLE_S = 20


@app.task(queue="parts")
def part(n: int) -> int:
    return n


@app.task
def whole(count: int) -> int:
    return sum(current_job().gather("parts", map(part.prepare, range(count))))


@app.task
def nap() -> None:
    current_job().sleep("nap", 86_400)


def measure(sizes: Sequence[int]) -> Iterator[str]:
    """CPU is that of producer, worker and server together."""
    yield "| jobs | CPU of a child / a plain job | time per child | worker's peak |"
    yield "|---|---|---|---|"
    with (
        tempfile.TemporaryDirectory() as name,
        ServerProcess.start(Path(name)) as server,
    ):
        app.url = server.url
        command = [sys.executable, "-m", "felixresp", "worker", __name__]
        command += ["--url", server.url, "--processes", "1", "--log-level", "warning"]
        worker = subprocess.Popen(command, env=environment(), cwd=ROOT)

        def cost(work: Callable[[int], None], size: int) -> tuple[float, float]:
            pids = [server.pid, *_family(worker.pid)]
            before, began = _cpu_s(pids) + time.process_time(), time.monotonic()
            work(size)
            return _cpu_s(pids) + time.process_time() - before, time.monotonic() - began

        try:
            _join(100)
            for size in sizes:
                (plain_s, _), (child_s, took_s) = cost(_plain, size), cost(_join, size)
                peak_mb = max(map(_peak_mb, _family(worker.pid)))
                yield (
                    f"| {size:,} | {child_s / plain_s:.2f}"
                    f" | {took_s / size * 1e6:.0f} µs | {peak_mb:.0f} MB |"
                )
            wait_until_quiet(server)
            idle_s, before_mb = cost(time.sleep, _IDLE_S)[0], memory_mb(server)
            _suspend(size)
            wait_until_quiet(server)
            grown_kb = (memory_mb(server)["RssAnon"] - before_mb["RssAnon"]) * 1024
            ratio = cost(time.sleep, _IDLE_S)[0] / idle_s
            yield (
                f"\n{size:,} suspended jobs: {ratio:.2f}"
                f" times the CPU of none; the server has grown {grown_kb / size:.1f} KB"
                " for each"
            )
        finally:
            worker.terminate()
            worker.wait(_LIMIT_S)
            app.close()


def _plain(size: int) -> None:
    app.enqueue_many(map(part.prepare, range(size)))[-1].result(_LIMIT_S)


def _join(size: int) -> None:
    assert whole.enqueue(size).result(_LIMIT_S) == sum(range(size))


def _suspend(size: int) -> None:
    app.enqueue_many(nap.prepare() for _ in range(size))
    end = time.monotonic() + _LIMIT_S
    describe = "XGROUP", "DESCRIBE", "default", "workers"
    while fields_of(app.server.call(*describe))["suspended"] < size:
        assert time.monotonic() < end
        time.sleep(0.5)


def _family(pid: int) -> list[int]:
    files = Path(f"/proc/{pid}/task").glob("*/children")
    return [pid, *(int(one) for file in files for one in file.read_text().split())]


def _cpu_s(pids: Sequence[int]) -> float:
    stats = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2] for pid in pids)
    return sum(int(word) for stat in stats for word in stat.split()[11:13]) / 100


def _peak_mb(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) / 1024
