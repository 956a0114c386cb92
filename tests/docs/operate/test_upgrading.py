"""The commands of docs/operate/upgrading.md. tests/released runs the old releases."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from tests.docs.operate.shell import run, tool
from tests.docs.pages import Page
from tests.support.needs import needs
from tests.support.server_process import ServerProcess

PAGE = Page("operate/upgrading.md")
pytestmark = pytest.mark.slow
_RUNNING_JOB = """XADD jobs 1-0 to ann
XGROUP CREATE jobs workers 0
XPOLL jobs workers alice VISIBILITY 600000"""


@needs("tar")
def test_the_archive_brings_back_a_running_job_with_its_claim(tmp_path):
    data = tmp_path / "data"
    script = "".join(PAGE.blocks("sh")).replace("/backup", str(tmp_path))
    lines = script.replace("/var/lib/felixresp", str(data)).splitlines()
    pack, unpack = (line.split() for line in lines if line.startswith("tar "))
    with ServerProcess.start(data, "--journal-segment-bytes", "1mb") as server:
        run(_RUNNING_JOB, server)
        assert server.terminate() == 0

    subprocess.run(pack, check=True)
    shutil.rmtree(data)
    data.mkdir()
    subprocess.run(unpack, check=True)

    with ServerProcess.start(data) as server:
        (ready,) = PAGE.blocks("sh", "Upgrade servers with failover")
        assert tool(ready, server.url)[0] == 0
        assert "alice has been running" in run("felixresp explain jobs 1-0", server)


def test_the_commands_bring_back_the_old_behaviour(tmp_path):
    with ServerProcess.start(tmp_path, "--group-max-attempts", "1") as server:
        run(_RUNNING_JOB, server)
        run("XGROUP CONFIG SET jobs workers dead-letters-full keep", server)
        run("XNACK jobs workers FAIL IDS 1 1-0", server)
        assert run("XTRIM jobs MAXLEN 0", server) == "(integer) 0"

        run(*PAGE.blocks("sh", "After you install 0.5.0"), server)
        run(*PAGE.blocks("sh", "Roll back to 0.4.0"), server)

        assert run("XTRIM jobs MAXLEN 0", server) == "(integer) 1"
        assert "keep" not in run("XGROUP DESCRIBE jobs workers", server)
