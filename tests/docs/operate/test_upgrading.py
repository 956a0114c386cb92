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
FROM_040 = Page("upgrading/from-0.4.md")
FROM_060 = Page("upgrading/from-0.6.md")
pytestmark = pytest.mark.slow
_RUNNING_JOB = """XADD jobs 1-0 to ann
XGROUP CREATE jobs workers 0
XPOLL jobs workers alice VISIBILITY 600000"""


@needs("tar")
def test_the_archive_brings_back_a_running_job_with_its_claim(tmp_path):
    data = tmp_path / "data"
    script = "".join(PAGE.blocks("sh")).replace("/backup", str(tmp_path))
    lines = script.replace("/var/lib/felixresp", str(data)).splitlines()
    pack, unpack = (line for line in lines if line.startswith("tar "))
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


def test_the_commands_bring_back_the_old_behaviour(tmp_path):
    with ServerProcess.start(tmp_path, "--group-max-attempts", "1") as server:
        shell = Shell(server.port)
        shell.run(_RUNNING_JOB)
        shell.run("XGROUP CONFIG SET jobs workers dead-letters-full keep")
        shell.run("XNACK jobs workers FAIL IDS 1 1-0")
        assert shell.run("XTRIM jobs MAXLEN 0") == "(integer) 0\n"

        shell.run(*FROM_040.blocks("sh", "After you install 0.5.0"))
        shell.run(*FROM_040.blocks("sh", "Roll back to 0.4.0"))

        assert shell.run("XTRIM jobs MAXLEN 0") == "(integer) 1\n"
        assert "keep" not in shell.run("XGROUP DESCRIBE jobs workers")


def test_the_rollback_takes_the_new_commands_from_the_manuals_users(tmp_path):
    with ServerProcess.start(tmp_path) as server:
        shell = Shell(server.port)
        shell.run(*Page("operate/acl.md").blocks("sh", "A task worker"))
        shell.run(*Page("operate/acl.md").blocks("sh", "A task producer"))
        assert shell.run("ACL LIST").count("+xaddonce") == 2

        shell.run(*FROM_060.blocks("sh", "Roll back to 0.6.0"))

        users = shell.run("ACL LIST")
    assert users.count("+xjob|get") == 2
    assert "xaddonce" not in users
    assert "xjob|finish" not in users


def test_the_rollback_takes_newer_rules_from_the_viewer_and_nothing_else(tmp_path):
    with ServerProcess.start(tmp_path) as server:
        shell = Shell(server.port)
        shell.run(Page("operate/acl.md").blocks("sh", "The dashboard")[0])
        before = shell.run("ACL LIST")

        shell.run(*Page("upgrading/from-0.7.md").blocks("sh", "Roll back to 0.7.0"))

        known = before.replace(" +xdoctor", "").replace(" +xgroup|keys", "")
        assert " +xdoctor" in before
        assert shell.run("ACL LIST") == known
