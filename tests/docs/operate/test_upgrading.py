"""The commands of the pages on upgrading. tests/released runs the old releases."""

from __future__ import annotations

import shutil

import pytest

from tests.docs.support.commands import paste
from tests.docs.support.pages import Page
from tests.docs.support.shell import Shell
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
    pack, unpack = (line for line in lines if "tar -C" in line)
    with ServerProcess.start(data, "--journal-segment-bytes", "1mb") as server:
        shell = Shell(server.port)
        shell.run(_RUNNING_JOB)
        assert server.terminate() == 0

    paste(pack, tmp_path)
    shutil.rmtree(data)
    data.mkdir()
    paste(unpack, tmp_path)

    with ServerProcess.start(data) as server:
        shell = Shell(server.port)
        (ready,) = PAGE.blocks("sh", "Upgrade servers with failover")
        shell.run(ready)
        assert "alice has been running" in shell.look("felixresp explain jobs 1-0")
