"""Refuse what a repair would ruin: another program's data, or a later release's."""

from __future__ import annotations

import sys
from contextlib import suppress
from pathlib import Path

from felixresp.storage.base import Corrupt, StoreError
from felixresp.storage.checkpoint.image import refuse_unknown_tables
from felixresp.storage.formats.frames import segment_numbers
from felixresp.storage.local.lmdb_file import database_path
from felixresp.storage.local.lmdb_pages import MAGIC, BadPage, Pages
from felixresp.storage.local.repair.pages.commits import Commit
from felixresp.storage.local.repair.tables import NAMES
from felixresp.storage.local.sync_marker import refuse_lost_database

_OTHER_MAGIC_OFFSETS = (12, 24)  # With 32 bits, and in LMDB 1.0.
_OURS = {name.encode() for name in NAMES}


def was_used(folder: Path) -> bool:
    """Whether the journal's files show that a server has run there."""
    try:
        refuse_lost_database(folder, database_path(folder))
    except Corrupt:
        return True
    return False


def refuse_other_layout(path: Path, pages: Pages) -> None:
    magic = MAGIC.to_bytes(4, sys.byteorder)
    if any(pages.read(at, len(magic)) == magic for at in _OTHER_MAGIC_OFFSETS):
        msg = (
            f"{path} is not in the format of LMDB 0.9 with 64 bits, the only one that"
            " can be repaired; if it is felixresp's, restore a backup"
        )
        raise StoreError(msg)


def refuse_foreign(folder: Path, commit: Commit) -> None:
    """Raise StoreError if the database is another program's, or has records in tables
    that only a later release knows."""
    path, names = database_path(folder), _table_names(commit)
    if names > _OURS:
        empty = {name for name, t in (commit.tables or {}).items() if not t.entries}
        unknown = names - _OURS - empty
        refuse_unknown_tables(str(path), (name.decode("latin-1") for name in unknown))

    # The database is ours if most of the names are those of our tables.
    if len(names & _OURS) > len(names) // 2 and (len(names) > 2 or commit.tables):
        return

    # Otherwise, an intact list of tables is ours only if it is empty. If the list is
    # damaged, go by the journal's files, or accept a file of zeros.
    if commit.meta.is_valid and _has_counts(commit):
        is_ours = not names
    else:
        has_journal = was_used(folder) or bool(segment_numbers(folder))
        is_ours = has_journal or _is_blank(commit.pages)
    if not is_ours:
        msg = (
            f"{path} is another program's: it has no records of felixresp; name the"
            " server's --dir"
        )
        raise StoreError(msg)


def _table_names(commit: Commit) -> set[bytes]:
    """Return the keys in the last readable leaf of LMDB's main table."""
    names: set[bytes] = set()
    with suppress(BadPage):
        for _, _, nodes in commit.pages.walk(commit.meta.main):
            names = {node.key for node in nodes} or names
    return names


def _is_blank(pages: Pages) -> bool:
    """Whether the file has only zeros, as after a power cut in the first start."""
    return not any(any(pages.page(number)) for number in range(pages.count))


def _has_counts(commit: Commit) -> bool:
    """Whether the main table has as many pages and records as the meta page says."""
    try:
        return (
            sum(1 for _ in commit.pages_of(commit.meta.main)) == commit.meta.main.pages
        )
    except BadPage:
        return False
