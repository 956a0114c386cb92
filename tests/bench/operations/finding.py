"""What the search for a job, the workers and the cron page cost a large server.

Each queue has a cron schedule and a running job, on one of 1000 workers. One queue has
all the retrying jobs.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from uuid import uuid4

from felixresp import build_info
from felixresp.clock import SystemClock
from felixresp.job_format import job_id_at, result_key
from tests.bench.harness.process import wait_until_quiet
from tests.bench.harness.waits import longest_wait_ms
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire, entry_ids
from tests.tools.web.reader import Reader

_AT_ONCE, _WORKERS = 1000, 1000
_FLAGS = "--group-max-in-flight=2000000", "--group-visibility-timeout-ms=3600000"
_CALL = "task", "shop.send", "args", '["ann@example.com"]', "kwargs", '{"order": 17}'


def measure(streams: int, jobs: int) -> Iterator[str]:
    yield f"{build_info.NAME}, {streams:,} queues, {jobs:,} retrying jobs:"
    yield ""
    yield "| page | says | pauses | server's CPU ms | longest wait for a PING ms |"
    yield "|---|---|---|---|---|"
    with (
        tempfile.TemporaryDirectory() as name,
        ServerProcess.start(Path(name), *_FLAGS) as server,
        Wire(server.port) as wire,
        Reader(server.url) as reader,
    ):
        sought = _fill(wire, streams, jobs)
        wait_until_quiet(server)
        pages = {f"search: {what}": f"/search?q={id_}" for what, id_ in sought.items()}
        for page, path in (pages | {"workers": "/workers", "cron": "/cron"}).items():
            before_s, said = server.cpu_s, list[str]()
            wait_ms = longest_wait_ms(server.port, partial(_read, reader, path, said))
            cost = f"{(server.cpu_s - before_s) * 1000:.0f} | {wait_ms:.0f}"
            yield f"| {page} | {said[-1]} | {len(said) - 1} | {cost} |"


def _read(reader: Reader, path: str, said: list[str]) -> None:
    while path:
        page = reader.get(path)
        said.append(page.heading)
        path = page.links.get("Search on", "")


def _fill(wire: Wire, streams: int, jobs: int) -> dict[str, str]:
    """Return IDs to search for. The jobs are among the last."""
    for n in range(streams):
        key = f"tenant:{n}"
        wire.call_many(
            [
                ("XCRON", "SET", key, "report", "@yearly", "FIELDS", *_CALL),
                ("XGROUP", "CREATE", key, "workers", 0),
                ("XADD", key, "*", *_CALL),
                ("XPOLL", key, "workers", f"worker-{n % _WORKERS}"),
            ]
        )
    wire.call("XGROUP", "CREATE", "mail", "workers", 0, "MKSTREAM")
    for _ in range(0, jobs, _AT_ONCE):
        own = [job_id_at(SystemClock().wall_ms()) for _ in range(_AT_ONCE - 1)]
        own.append(str(uuid4()))
        wire.call_many([("XADD", "mail", "*", "id", id_, *_CALL) for id_ in own])
        new = "COUNT", _AT_ONCE, "STREAMS", "mail", ">"
        ids = entry_ids(wire.call("XREADGROUP", "GROUP", "workers", "w", *new))
        failure = "IDS", len(ids), *ids, "DELAY", 36_000_000, "REASON", "timeout"
        wire.call("XNACK", "mail", "workers", "FAIL", *failure)
    finished = job_id_at(SystemClock().wall_ms())
    wire.call("SET", result_key("mail", finished), '{"status":"SUCCESSFUL"}')
    wire.call("SAVE")
    return {
        "a result": finished,
        "an entry ID": ids[0].decode(),
        "a generated ID": own[0],
        "Celery's ID": own[-1],
        "a missing ID": "order-17",
    }
