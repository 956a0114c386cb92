"""restore, move and a grow show progress on a terminal, and say what Ctrl-C leaves."""

import asyncio
import os
import re
import signal
import sys
from contextlib import closing

import pytest

from felixresp.cli import main
from felixresp.cli.offline_store import settings_for
from felixresp.storage.base import Unfinished
from felixresp.storage.stores import open_map
from tests.cli import test_unfinished_restore
from tests.cli.test_unfinished_restore import ALLOW, backup_of, keys_in
from tests.shards.nodes import Node
from tests.support.postgresql import ALONE
from tests.support.screen import Screen

pytestmark = pytest.mark.slow

target = test_unfinished_restore.target
VALUES = {f"key-{n}": os.urandom(100_000) for n in range(60)}
KEYS = set(map(str.encode, VALUES))
# The program, which waits for a signal as soon as it has shown a given progress.
PAUSING = """
import re, signal, sys
from felixresp.cli import main
from felixresp.system.transfer_report import TransferReport

show = TransferReport._show

def show_and_wait(self, text):
    show(self, text)
    if re.match(sys.argv[1], text):
        print("paused", flush=True)
        signal.pause()

TransferReport._show = show_and_wait
sys.exit(main(sys.argv[2:]))
"""


@pytest.fixture
def backup(tmp_path):
    return backup_of(tmp_path / "backup", **VALUES)


def interrupt(progress, *command):
    """Press Ctrl-C once the command shows this progress. Return what it then says."""
    program = [sys.executable, "-c", PAUSING, progress, *command]
    with Screen(program, os.environ, 80, 24) as screen:
        screen.wait_for("paused")
        screen.press("\x03")
        assert screen.end() == -signal.SIGINT
    assert re.search(progress, screen.written)
    return screen.text.splitlines()[-1]


@pytest.mark.parametrize("tool", ["restore", "move"])
@pytest.mark.parametrize("is_sharded", [False, True])
def test_an_interrupted_copy_is_refused_and_can_be_repeated(
    tmp_path, backup, target, tool, is_sharded
):
    source = str(tmp_path / "backup.source")
    if is_sharded:
        assert main(["shards", "grow", source, "2"]) == 0
    if tool == "restore" and is_sharded:
        backup += ".d"
        with Node(tmp_path / "backup.source") as node:
            assert main(["backup", node.url, backup]) == 0
    command = tool, backup if tool == "restore" else source, target, ALLOW

    said = interrupt("(restoring|moving).*: 1 MiB", *command)

    assert "is unfinished, and no server starts on it: run the command again" in said
    with pytest.raises(Unfinished):
        keys_in(target, sharded=is_sharded)
    assert main(command) == 0
    assert keys_in(target, sharded=is_sharded) == KEYS


def test_a_move_that_has_not_begun_leaves_the_target_alone(tmp_path):
    backup_of(tmp_path / "backup", a=b"1")
    source, new = tmp_path / "backup.source", tmp_path / "new"

    said = interrupt("loading the source", "move", str(source), str(new))

    assert "nothing was copied yet" in said
    assert not new.exists()


def test_an_interrupted_grow_loses_nothing(backup, target):
    async def create_map():
        with closing(open_map(settings_for(target, ALONE[0]))) as stored:
            await stored.create(1)

    assert main(["restore", backup, target, ALLOW]) == 0
    if target.startswith("postgresql"):
        asyncio.run(create_map())
    command = "shards", "grow", target, "2", ALLOW

    said = interrupt(r"copying to shard \d: \d MiB", *command)

    assert "nothing is lost: run the command again" in said
    assert main(command) == 0
    assert keys_in(target, sharded=True) == KEYS


def test_only_a_terminal_gets_progress(tmp_path, backup, capfd):
    program = [sys.executable, "-m", "felixresp", "restore", backup, tmp_path / "one"]
    with Screen(program, os.environ, 80, 24) as screen:
        assert screen.end() == 0

    assert "checking the backup: 5 MiB" in screen.written
    assert "\r\x1b[K\rrestored " in screen.written  # The progress is cleared first.
    assert main(["restore", backup, str(tmp_path / "two")]) == 0
    assert not capfd.readouterr().err
