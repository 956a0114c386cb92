"""A worker logs that its server is full, though none of its commands is refused."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from felixresp.worker import Worker, shortages
from tests.support.waiting import until

pytestmark = pytest.mark.slow(everywhere=True)


def test_full_memory_is_logged_once(server, client, caplog, monkeypatch):
    monkeypatch.setattr(shortages, "FIRST_CHECK_S", 0)
    monkeypatch.setattr(shortages, "_CHECK_S", 0.01)
    client.execute_command("ACL SETUSER w on >SECRET ~jobs +@consume")
    client.set("large", "x" * 2**22)
    worker = Worker(server.url.replace("//", "//w:SECRET@"))
    worker.on("jobs")(print)

    def checks():
        return client.info("commandstats").get("cmdstat_xoverview", {}).get("calls", 0)

    client.config_resetstat()
    client.config_set("maxmemory", "1mb")
    with ThreadPoolExecutor() as threads:
        running = threads.submit(worker.run)
        try:
            until(lambda: checks() > 3)
        finally:
            worker.stop()
            client.config_set("maxmemory", 0)
    running.result()

    assert caplog.text.count("maxmemory is 1.0 MiB: 100% other keys.") == 1
    assert f"-p {server.port} --askpass CONFIG SET maxmemory 7mb`" in caplog.text
    assert "SECRET" not in caplog.text
