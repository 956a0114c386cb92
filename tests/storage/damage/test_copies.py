"""A backup, a move or a split of a store with damaged entries has the rest."""

from __future__ import annotations

import re
import subprocess
import sys
from collections import Counter

import pytest

from felixresp.storage.local.lmdb_file import database_path
from tests.shards.nodes import Node
from tests.storage.damage import contents
from tests.storage.damage.contents import FLAGS, number
from tests.storage.damage.faults import flip_text
from tests.support import fork_server
from tests.support.postgresql import ALONE, execute
from tests.support.server_process import ServerProcess

pytestmark = pytest.mark.slow(everywhere=True)

TEXTS = b"job-150-0", b"later-0010", b"element-0300"
KINDS = {"entries": "entry", "scheduled entries": "scheduled", "elements": "element"}
MISSING = re.compile(
    r"missing: (\d+) (.+) of '(.+)' in database 0(?:, from (.+) to (.+))?"
)


def damage(directory):
    for path in directory.rglob("data.mdb"):
        for text in TEXTS:
            if text in path.read_bytes():
                flip_text(path, text)


def run(*words):
    done = fork_server.run(*map(str, words))
    said = done.stdout + done.stderr
    assert done.returncode == (3 if MISSING.search(said) else 0), said
    return said


def check(port, originals, said):
    """Assert that the server lacks exactly what was said."""
    before, after = originals["stopped"][1], contents.read(port)
    assert after <= before  # No job has become finished.
    lost, named = before - after, Counter()
    for count, what, key, first, last in MISSING.findall(said):
        named[key, KINDS[what]] += int(count)
        ids = [fact.id for fact in lost if fact[:2] == (key, KINDS[what])]
        assert not first or all(
            number(first) <= number(id_) <= number(last) for id_ in ids
        )
    assert Counter(fact[:2] for fact in lost if fact.kind != "finished") == named
    assert {kind for _, kind in named} == set(KINDS.values())


@pytest.mark.slow
def test_a_backup_has_the_rest_and_keeps_the_last_whole_one(
    directory, originals, tmp_path
):
    file = tmp_path / "nightly"
    with ServerProcess.start(directory, *FLAGS) as server:
        assert "missing" not in run("backup", server.url, file)
        whole = file.read_bytes()
        damage(directory)

        said, again = run("backup", server.url, file), run("backup", server.url, file)
        command = sys.executable, "-m", "felixresp", "backup", server.url, "-"
        piped = subprocess.run(command, capture_output=True, check=False)
    restored = run("restore", file, tmp_path / "new")

    (kept,) = tmp_path.glob("nightly.*")
    assert kept.read_bytes() == whole
    assert f"is kept as {kept}" in said
    assert any("leaves out 5 damaged records" in line for line in server.lines)
    assert piped.returncode == 3
    for other in again, piped.stderr.decode(), restored:
        assert MISSING.findall(other) == MISSING.findall(said)
    with ServerProcess.start(tmp_path / "new", *FLAGS) as new:
        check(new.port, originals, said)


def test_no_backup_leaves_out_a_groups_record(directory, tmp_path):
    file = tmp_path / "nightly"
    file.write_bytes(b"older")
    with ServerProcess.start(directory, *FLAGS) as server:
        flip_text(database_path(directory), b"ann")

        done = fork_server.run("backup", server.url, str(file))

    assert done.returncode == 1
    assert done.stderr.endswith(f"`felixresp repair '{directory}'`\n")
    assert file.read_bytes() == b"older"


def test_a_move_has_the_rest(directory, originals, tmp_path):
    damage(directory)

    said = run("move", directory, tmp_path / "new")

    with ServerProcess.start(tmp_path / "new", *FLAGS) as new:
        check(new.port, originals, said)


@pytest.mark.slow
def test_a_split_has_the_rest(directory, originals):
    damage(directory)

    said = run("shards", "grow", directory, 2, "--force")

    with Node(directory, flags=FLAGS) as node:
        check(node.port, originals, said)


@pytest.mark.slow
def test_a_backup_of_shards_has_the_rest(directory, originals, tmp_path):
    folder = tmp_path / "nightly"
    run("shards", "grow", directory, 2, "--force")
    with Node(directory, flags=FLAGS) as node:
        run("backup", node.url, folder)
        damage(directory)
        said = run("backup", node.url, folder)

    assert "missing" not in run("restore", folder / "before-damage", tmp_path / "whole")
    run("restore", folder, tmp_path / "new")
    with Node(tmp_path / "new", flags=FLAGS) as node:
        check(node.port, originals, said)


@pytest.mark.slow
def test_a_backup_from_and_to_postgresql_has_the_rest(
    directory, originals, database, tmp_path
):
    file, allow = tmp_path / "nightly", f"--store-allow={ALONE[0]}"
    flags = *FLAGS, f"--store={database}", allow
    run("move", directory, database, allow)
    changes = (
        "delete from felixresp.record",
        *["update felixresp.record set value = value || 'x'"] * 2,
    )
    for change, text in zip(changes, TEXTS, strict=True):
        execute(database, f"{change} where position('{text.decode()}' in value) > 0")
    with ServerProcess.start(tmp_path, *flags) as server:
        said = run("backup", server.url, file)
        server.terminate()
    execute(database, "drop schema felixresp cascade")

    run("restore", file, database, allow)

    assert "repair" not in said
    with ServerProcess.start(tmp_path, *flags) as server:
        check(server.port, originals, said)
