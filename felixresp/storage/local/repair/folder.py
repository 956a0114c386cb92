"""Repair one database and its journal: build a new store beside them, and verify it."""

from __future__ import annotations

import gc
import os
import shutil
from contextlib import closing
from pathlib import Path

from felixresp.config import MiB, Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.shard_map import Shard
from felixresp.storage.base import Corrupt
from felixresp.storage.formats import records
from felixresp.storage.formats.frames import (
    BLOCK_BYTES,
    Position,
    segment_path,
)
from felixresp.storage.formats.records import State
from felixresp.storage.local.damage.structure import check_structure
from felixresp.storage.local.lmdb_file import database_path
from felixresp.storage.local.lmdb_tables import STATE
from felixresp.storage.local.repair import files
from felixresp.storage.local.repair.origin import (
    refuse_foreign,
    refuse_other_layout,
    was_used,
)
from felixresp.storage.local.repair.owners import Owners
from felixresp.storage.local.repair.pages.commits import (
    Commit,
    ReadablePages,
    last_commits,
)
from felixresp.storage.local.repair.pages.salvage import Salvage
from felixresp.storage.local.repair.parts import Parts
from felixresp.storage.local.repair.replay.dataset import Dataset
from felixresp.storage.local.repair.replay.journal import Journal
from felixresp.storage.local.repair.replay.lenient import LenientReplay
from felixresp.storage.local.repair.report import (
    DAMAGED,
    DROPPED,
    REPEATED,
    Progress,
    Report,
    is_in,
)
from felixresp.storage.local.repair.tables import NAMES, Tables
from felixresp.storage.local.store import JournalStore
from felixresp.system.paths import exists


class FolderRepair:
    """The repair of one folder, whose lock the caller holds. The methods raise
    StoreError, WriteFailed, OSError."""

    def __init__(self, folder: Path, shard: Shard, progress: Progress) -> None:
        self.folder = folder
        self.report = Report()
        self.kept = ""  # What the new store has, in words.
        self.has_foreign_keys = False  # Whether it has keys of other shards' slots.
        self._shard = shard
        self._progress = progress
        self._scratch = files.scratch_folder(folder)
        self._copy = database_path(self._scratch)
        # The new store's state record, which _build() fills in.
        self._state = State(Position(1, 0, 0), 1, 0, clean=False)

    def prepare(self) -> None:
        """Fill the report, and build the new store. The old one is only read."""
        path = database_path(self.folder)
        with open(path if exists(path) else os.devnull, "rb") as file:
            pages = ReadablePages(file.fileno())
            refuse_other_layout(path, pages)
            last, before = last_commits(pages, self.report)
            refuse_foreign(self.folder, last)

            has_records = any(tree.entries for tree in (last.tables or {}).values())
            is_new = not (has_records or was_used(self.folder))
            if is_new and self.report.is_empty and (not pages.count or last.is_whole()):
                return  # The first start was interrupted; the next start completes it.

            self._build(last, before, self.report)
            if not self.report.is_lossless and self._may_go_back(last, before):
                self._try_earlier(last, before)

        if self.report.is_empty:
            try:  # Whatever a start refuses, a repair must replace.
                check_structure(path, NAMES, whole=True)
            except Corrupt:
                self.report.add(DAMAGED, "data.mdb: the structure of its pages")
        if self.report.is_empty:
            self.discard()
        else:
            self._verify()

    def install(self) -> Path:
        """Replace the old store; return the folder in which its files are kept."""
        text = "".join(f"{line}\n" for line in [*self.report.lines(), self.kept])
        return files.install(
            self.folder, self._copy, self._state.position.segment, text
        )

    def discard(self) -> None:
        shutil.rmtree(self._scratch, ignore_errors=True)

    def _may_go_back(self, last: Commit, before: Commit) -> bool:
        """Whether the checkpoint before the last one still has its journal."""
        state, newer = _state_of(before), _state_of(last)
        if state is None or before.meta.main.root == last.meta.main.root:
            return False
        has_journal = exists(segment_path(self.folder, state.position.segment))
        return (
            has_journal
            and (newer is None or newer.epoch == state.epoch)
            and before.is_whole()
        )

    def _try_earlier(self, last: Commit, before: Commit) -> None:
        """Use the earlier checkpoint and the journal since, if that loses nothing."""
        seq, report = self._state.position.seq, Report()
        report.add(DAMAGED, "data.mdb: its last checkpoint, which the journal replaces")
        self._build(before, before, report)
        if report.is_lossless and self._state.position.seq >= seq:
            self.report = report
        else:
            self._build(last, before, Report())  # The attempt replaced the first build.

    def _build(self, commit: Commit, before: Commit, report: Report) -> None:
        """Build the new store in the scratch folder, from this commit and the
        journal."""
        self.discard()
        # Free the keyspace of an earlier build. It has reference cycles, and two
        # keyspaces may not fit in memory.
        gc.collect()
        self._scratch.mkdir(0o700)
        self._require_space(commit)

        # Copy the readable records, and repair them until they can be loaded.
        with Tables(self._copy, commit.pages.size_bytes) as tables:
            salvage = Salvage(commit, tables, report, self._progress)
            if commit.pages.count:
                salvage.copy(before)
            owners = Owners(salvage, self._shard, report)
            owners.repair()
            parts = Parts(salvage, report, owners.rebuilt)
            parts.repair(self._progress)
            record = tables.get("state", STATE)
            state = records.decode_state(record) if record else None
            highest = _highest_number(tables)
        if state is None:
            _report_lost_state(report, has_keys=highest > 0)

        # Load the copy, and replay the journal over it.
        journal = Journal(self.folder, state, report)
        with closing(Dataset(self._scratch)) as data:
            data.load()
            ledger = data.keyspace.ledger
            ledger.know_number(max(highest, state.next_number - 1 if state else 0))

            replay = LenientReplay(
                data, self._shard, report, overlaps=not state and highest > 0
            )
            replay.begin(salvage, parts, owners.rebuilt)
            self._replay_journal(journal, replay)
            replay.end()

            data.save()
            self._summarize(data.keyspace)

        self._state = _state_after(journal, state, ledger.next_number)

    def _require_space(self, commit: Commit) -> None:
        """Raise StoreError unless the disk has room for the new store."""
        state = _state_of(commit)
        used_bytes = commit.free_map().count(0) * commit.pages.page_bytes
        journal_bytes = sum(
            len(each or b"") for each in Journal(self.folder, state, Report()).batches()
        )
        files.require_space(self._scratch, used_bytes + 2 * journal_bytes)

    def _replay_journal(self, journal: Journal, replay: LenientReplay) -> None:
        for batch in journal.batches():
            self._progress("commits replayed")
            if batch is None:
                replay.note_gap()
            else:
                replay.apply(batch)

    def _summarize(self, keyspace: Keyspace) -> None:
        databases = keyspace.databases
        entries = sum(stream.length for stream in keyspace.streams())
        self.kept = f"kept: keys: {sum(map(len, databases))}, stream entries: {entries}"
        places = ((db, key) for db, keys in enumerate(databases) for key in keys)
        self.has_foreign_keys = not all(is_in(self._shard, *place) for place in places)

    def _verify(self) -> None:
        """Open the new store as a server does, then point it to its real journal."""
        gc.collect()
        settings = Settings(dir=str(self._scratch), journal_segment_bytes=MiB)
        store, keyspace = JournalStore(self._scratch, settings), Keyspace(settings)
        store.open(keyspace)
        store.discard()
        with Tables(self._copy, self._copy.stat().st_size) as tables:
            tables.put("state", STATE, records.encode_state(self._state))


def _state_of(commit: Commit) -> State | None:
    record = commit.state()
    if not record or not records.is_known(record[0]):
        return None
    return records.decode_state(record[: -records.CHECK_BYTES])


def _state_after(journal: Journal, old: State | None, next_number: int) -> State:
    """Return the new store's state. Its journal continues in a new segment."""
    position = Position(journal.seq, journal.last_segment + 1, BLOCK_BYTES)
    clean = old is not None and old.clean and old.position.seq == journal.seq
    return State(position, next_number, old.epoch if old else 0, clean)


def _highest_number(tables: Tables) -> int:
    """Return the highest number of a value, a group or a pop."""
    keys = [tables.key_below("values", b"\xff"), *tables.under("transit")]
    keys += [*tables.under("groups"), *tables.under("garbage")]
    return max(int.from_bytes(key[-8:], "big") for key in keys)


def _report_lost_state(report: Report, *, has_keys: bool) -> None:
    if has_keys:
        report.add(DAMAGED, "data.mdb: its position in the journal")
        report.add(
            REPEATED, "the whole journal is replayed, so lists may have elements twice"
        )
    else:
        report.add(DAMAGED, "data.mdb is missing, or has nothing readable")
        report.add(
            DROPPED,
            "all that only data.mdb had; if you have the file, put it back instead",
        )
