"""A worker loop with recovery, written with the two libraries of Node.js."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.support.certificates import Authority
from tests.support.needs import needs
from tests.support.server_process import HOST, ServerProcess, free_port

pytestmark = pytest.mark.slow  # For npm install.

JOBS, LOST = 50, 7  # as in jobs.mjs
VISIBILITY_MS = 500


def run_node(scripts: Path, *words: str | Path) -> Any:
    """What the script told."""
    done = subprocess.run(
        ["node", *words],
        cwd=scripts,
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.mark.parametrize("mode", ["lease", "redis"])
@pytest.mark.parametrize("library", ["ioredis", "node_redis"])
def test_the_jobs_of_a_worker_that_died_are_done_by_another_one(
    library: str, mode: str, scripts: Path, tmp_path: Path
) -> None:
    flags = "--group-mode", mode, "--group-visibility-timeout-ms", str(VISIBILITY_MS)
    with ServerProcess.start(tmp_path / "data", *flags) as server:
        told = run_node(scripts, f"with_{library}.mjs", server.url)

    assert (told["taken"], told["pending"]) == (LOST, 0)
    assert set(told["ran"]) == set(map(str, range(JOBS)))  # one that stalls runs again


def test_the_cache_of_node_redis_reads_what_the_server_has(
    scripts: Path, tmp_path: Path
) -> None:
    with ServerProcess.start(tmp_path / "data") as server:
        told = run_node(scripts, "cache_of_node_redis.mjs", server.url)

    assert told["wrong"] == []
    assert told["hits"] > 100


@needs("openssl")
def test_ioredis_comes_with_tls(scripts: Path, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    files = authority.file, *authority.issue("worker")
    flags = "--tls-port", str(free_port()), *authority.flags(authority.issue("server"))
    with ServerProcess.start(tmp_path / "data", *flags) as server:
        told = run_node(
            scripts, "with_tls.mjs", f"rediss://{HOST}:{server.port}", *files
        )

    assert told == {"id": "1-0", "size": 1_000_000}
