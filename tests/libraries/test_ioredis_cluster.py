"""ioredis's Cluster, unchanged, and the owner dies."""

from __future__ import annotations

import json
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.server.failover.test_redirect import until_known
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess, free_port
from tests.support.sweeps import long_after


@pytest.mark.slow
@pytest.mark.parametrize(
    "first", long_after(1, [0, 1]), ids=["by the owner", "by another"]
)
def test_jobs_and_messages_go_on_with_the_next_owner(
    first: int, scripts: Path, database: str, tmp_path: Path
) -> None:
    ports = [free_port() for _ in range(3)]
    with ExitStack() as stack:
        owner, *_ = [
            stack.enter_context(
                ServerProcess.start(
                    tmp_path, *store_flags(database), f"--redirect-port={port}"
                )
            )
            for port in ports
        ]
        until_known(ports[0], len(ports))
        client = stack.enter_context(
            subprocess.Popen(
                ["node", "with_ioredis_cluster.mjs", str(ports[first])],
                cwd=scripts,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        )

        def work(name: str) -> Any:
            assert client.stdin is not None
            assert client.stdout is not None
            client.stdin.write(f"{name}\n")
            client.stdin.flush()
            return json.loads(client.stdout.readline())

        before = work("before")
        owner.kill()
        after = work("after")

        assert before["masters"] == ports[:1]
        assert after["masters"][0] in ports[1:]
        for told in (before, after):
            assert told["done"] == told["added"]
        client.communicate(timeout=30)
        assert client.returncode == 0
