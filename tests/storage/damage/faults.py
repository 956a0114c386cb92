"""Flip a bit or zero a page of a data directory, at a place of a given kind."""

from __future__ import annotations

import re
from collections import defaultdict
from pathlib import Path
from random import Random

from felixresp.storage.formats.frames import BLOCK_BYTES, FRAME_BYTES
from felixresp.storage.local.lmdb_file import database_path
from felixresp.storage.local.lmdb_pages import NODE_HEAD, NUMBER, PAGE_HEAD, Pages

KINDS = (
    "meta",
    "tables",
    "free",
    "branch",
    "leaf",
    "payloads",
    "slices",
    "overflow",
    "journal",
)
_PAGE_BYTES = 4096
_META_BYTES = 152


def places(database: Path) -> dict[str, dict[str, list[range]]]:
    """Return the bytes in use, by the kind of their page and their part in it."""
    found = defaultdict(lambda: defaultdict(list))
    with database.open("rb") as file:
        pages = Pages(file.fileno())
        size = pages.page_bytes
        meta = max(pages.metas(), key=lambda each: each.commit)
        for at in 0, size:
            found["meta"]["fields"].append(range(at, at + _META_BYTES))
            found["meta"]["commit"].append(
                range(at + _META_BYTES - 8, at + _META_BYTES - 7)
            )
        trees = {b"tables": meta.main, b"free": meta.free, **pages.tables(meta)}
        for name, tree in trees.items():
            kind = name.decode() if name.decode() in KINDS else "leaf"
            for number, page, nodes in pages.walk(tree):
                at, parts = number * size, found[kind if nodes else "branch"]
                *_, lower, upper = PAGE_HEAD.unpack_from(page)
                parts["header"].append(range(at, at + PAGE_HEAD.size))
                parts["offsets"].append(range(at + PAGE_HEAD.size, at + lower))
                parts["records"].append(range(at + upper, at + size))
                for node in nodes:
                    key_at = at + node.data_at - len(node.key)
                    parts["record header"].append(
                        range(key_at - NODE_HEAD.size, key_at)
                    )
                    parts["key"].append(range(key_at, at + node.data_at))
                    if overflow := pages.overflow(page, node):
                        start, large = overflow.start * size, found["overflow"]
                        large["header"].append(range(start, start + PAGE_HEAD.size))
                        large["data"].append(range(start, start + node.size))
                        pointer = at + node.data_at
                        large["pointer"].append(range(pointer, pointer + NUMBER.size))
    return found


def _journal(directory: Path) -> tuple[Path, dict[str, list[range]]]:
    used = {
        path: path.read_bytes().rstrip(b"\0")
        for path in sorted(directory.glob("journal-*"))
    }
    path = max(used, key=lambda each: used[each].count(b"recent-"))
    data = used[path]
    start = data.index(b"recent-") // BLOCK_BYTES * BLOCK_BYTES
    frames = [
        at
        for at in range(start, len(data), BLOCK_BYTES)
        if data.startswith(b"\xf5fxJ", at)
    ]
    return path, {
        "header": [range(40)],
        "frame header": [range(at, at + FRAME_BYTES) for at in frames],
        "frames": [range(start, len(data))],
        "last frame": [range(frames[-1], len(data))],
    }


def flip(path: Path, offset: int, bit: int = 0) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        (byte,) = file.read(1)
        file.seek(offset)
        file.write(bytes([byte ^ 1 << bit]))


def flip_text(path: Path, text: bytes) -> None:
    """Flip a bit wherever the file has ``text``."""
    offsets = [
        found.start() for found in re.finditer(re.escape(text), path.read_bytes())
    ]
    assert offsets
    for offset in offsets:
        flip(path, offset)


def strike(directory: Path, kind: str, dice: Random) -> str:
    """Damage the directory, and return how."""
    path = database_path(directory)
    path, parts = (
        _journal(directory) if kind == "journal" else (path, places(path)[kind])
    )
    part = dice.choice(sorted(parts))
    offset = dice.choice(dice.choice(parts[part]))
    if dice.random() < 0.2:
        with path.open("r+b") as file:
            file.seek(offset - offset % _PAGE_BYTES)
            file.write(bytes(_PAGE_BYTES))
        return f"zeroed page {offset // _PAGE_BYTES} of {path.name}"
    flip(path, offset, bit := dice.randrange(8))
    return f"flipped bit {bit} at {divmod(offset, _PAGE_BYTES)} of {path.name} ({part})"
