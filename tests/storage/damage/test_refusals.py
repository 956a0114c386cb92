"""Damage that no record's checksum shows is refused, with the command that mends it."""

from __future__ import annotations

import re
from contextlib import closing

import pytest

from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.base import Corrupt
from felixresp.storage.checkpoint.backup_file import write_chunks
from felixresp.storage.formats.records import RECORD_VERSION, seal, stream_key
from felixresp.storage.local.lmdb_file import CheckpointFile, database_path
from felixresp.storage.local.lmdb_pages import (
    NUMBER,
    PAGE_HEAD,
    Pages,
    parse_page,
)
from felixresp.storage.local.store import JournalStore
from tests.storage.damage.faults import flip, flip_text, places
from tests.storage.local.test_journal import overwrite
from tests.storage.test_checkpoint import put
from tests.storage.test_eviction import busy_past, look_twice
from tests.support import fork_server


def pages_of(path, table):
    """Return the offset, the bytes and a leaf's records for each page of a table."""
    with path.open("rb") as file:
        pages = Pages(file.fileno())
        meta = max(pages.metas(), key=lambda each: each.commit)
        tree = pages.tables(meta)[table] if table else meta.free
        return [(n * len(page), page, nodes) for n, page, nodes in pages.walk(tree)]


def hide_a_pending_entry(path):
    at, page, _ = pages_of(path, b"pending")[-1]
    number, flags, lower, upper = PAGE_HEAD.unpack_from(page)
    overwrite(path, at, PAGE_HEAD.pack(number, flags, lower - 2, upper))


def rename_a_table(path):
    flip_text(path, b"ending")


def flip_a_version(path):
    at, _, nodes = pages_of(path, b"values")[-1]
    flip(path, at + nodes[0].data_at, 3)


def flip_a_branchs_key(path):
    at, page, _ = pages_of(path, b"pending")[0]
    flip(path, at + parse_page(page, at // len(page))[1][-1].data_at - 1)


def free_a_live_page(path):
    at, page, nodes = pages_of(path, None)[-1]
    live = pages_of(path, b"slices")[1][0] // len(page)
    overwrite(path, at + nodes[0].data_at + NUMBER.size, NUMBER.pack(live))


def prefer_the_older_commit(path):
    data = path.read_bytes()
    older = min(places(path)["meta"]["commit"], key=lambda at: data[at.start])
    flip(path, older.start, 7)


def make_a_live_stream_garbage(path):
    with closing(CheckpointFile(path.parents[1])) as database:
        put(
            database,
            "garbage",
            stream_key(1),
            seal(stream_key(129), bytes([RECORD_VERSION])),
        )


@pytest.mark.parametrize(
    "damage",
    [
        hide_a_pending_entry,
        rename_a_table,
        flip_a_version,
        flip_a_branchs_key,
        free_a_live_page,
        prefer_the_older_commit,
        make_a_live_stream_garbage,
    ],
)
@pytest.mark.parametrize("is_large", [False, True])
def test_the_start_is_refused_and_changes_nothing(
    damage, is_large, directory, monkeypatch
):
    if is_large:
        monkeypatch.setattr("felixresp.storage.local.damage.structure._SMALL", 0)
    damage(path := database_path(directory))
    before, settings = path.read_bytes(), Settings()

    with pytest.raises(Corrupt, match="is damaged") as refusal:
        JournalStore(directory, settings).open(Keyspace(settings))

    assert re.findall("`(.*?)`", str(refusal.value)) == [
        f"felixresp repair '{directory}'"
    ]
    assert path.read_bytes() == before


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("shard-1/lmdb/data.mdb", b"ending"),
        ("shard-1/identity.json", b"{"),
        ("shards.json", b"{"),
    ],
)
def test_a_tool_names_the_directory_of_all_shards(file, text, directory, tmp_path):
    assert not fork_server.run(
        "shards", "grow", str(directory), "2", "--force"
    ).returncode
    flip_text(directory / file, text)

    done = fork_server.run("move", str(directory), str(tmp_path / "new"))

    assert done.stderr.endswith(f"`felixresp repair '{directory}'`\n")


def test_neither_an_evicted_group_nor_a_backup_loses_a_pending_entry(harness):
    group = busy_past(harness)
    look_twice(harness)

    hide_a_pending_entry(database_path(harness.directory))

    with pytest.raises(Corrupt, match=r"3 of its 4 .*`felixresp repair"):
        harness.store.read_groups([group])
    assert not group.resident
    with (
        harness.store.image.reader() as reader,
        pytest.raises(Corrupt, match=r"3 records instead of 4.*`felixresp repair"),
    ):
        list(write_chunks(reader))


def test_a_checkpoint_that_meets_damage_names_the_repair(harness):
    harness.append(9)
    harness.checkpoint()
    at, page, _ = pages_of(path := database_path(harness.directory), b"nodes")[0]
    overwrite(path, at, bytes(len(page)))
    harness.append(9)
    harness.commit()

    assert not harness.store.checkpoint(wait=True)

    assert harness.store.write_error().endswith(
        f"`felixresp repair {harness.directory}`"
    )


def test_a_running_server_does_not_create_a_renamed_table_again(harness):
    busy_past(harness)
    harness.checkpoint()
    rename_a_table(database_path(harness.directory))

    harness.store.release_memory()  # It opens the file again.

    assert not harness.store.checkpoint(wait=True)
    assert re.search(
        "lacks the table pending.*`felixresp repair", harness.store.write_error()
    )
