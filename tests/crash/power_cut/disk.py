"""The history of a folder: each change that a trace shows, and when it was synced.

Data is durable after a sync of its file that began later, and a name after a sync of
its folder. A rename is atomic, also between two folders.
"""

from __future__ import annotations

import math
import os
import re
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path

from tests.crash.power_cut.trace import Call


@dataclass(eq=False)
class Change:
    at: float
    # The end and the path of the first sync that covered it.
    synced: tuple[float, str] = field(default=(math.inf, ""), init=False)


@dataclass(eq=False)
class Write(Change):
    offset: int
    data: bytes  # Even if it is empty, the file grows to the offset.


@dataclass(eq=False)
class Resize(Change):
    size: int


@dataclass(eq=False)
class Naming(Change):
    names: list[tuple[Inode, str, Inode | None]]  # Folder, name, and what it names.


@dataclass(eq=False)
class Inode:
    is_folder: bool = False
    size: int = 0
    entries: dict[str, Inode | None] = field(default_factory=dict)
    changes: list[Change] = field(default_factory=list)


@dataclass
class _OpenFile:
    offset: int = 0
    appends: bool = False
    is_synchronous: bool = False


class Disk:
    """Follows the calls that concern ``root``, which begins empty and durable."""

    def __init__(self, root: Path) -> None:
        self.top = Inode(is_folder=True)
        self.syncs: list[tuple[int, str]] = []  # When each returned, and its path.
        self._root = str(root)
        self._open: dict[tuple[int, Inode], _OpenFile] = {}
        self._named_before: dict[str, list[Inode]] = defaultdict(list)

    def follow(self, call: Call) -> None:
        name = re.sub("at2?$", "", call.name)
        if name in ("open", "mkdir", "rename", "link", "unlink", "rmdir", "truncate"):
            if any(self._is_inside(path) for path in call.paths):
                self._follow_path(name, call)
        elif (inode := self._behind_descriptor(call)) is not None:
            self._follow_descriptor(inode, call)

    # --- calls with a path

    def _follow_path(self, name: str, call: Call) -> None:
        path, new_path = call.paths[0], call.paths[-1]
        inode = self._find(path)
        if name == "open":
            self._follow_open(path, inode, call)
        elif name == "mkdir":
            self._name(call, {path: Inode(is_folder=True)})
        elif name == "truncate":
            _resize(inode, call.ended, call.numbers[0])
        elif name == "link":
            self._name(call, {new_path: inode})
        elif name == "rename":
            self._name(call, {path: None, new_path: inode})
        else:
            self._name(call, {path: None})

    def _follow_open(self, path: str, inode: Inode | None, call: Call) -> None:
        if inode is None:
            if not call.has_flag("O_CREAT"):  # Another thread has just removed it.
                return
            inode = Inode()
            self._name(call, {path: inode})
        elif call.has_flag("O_TRUNC"):
            _resize(inode, call.ended, 0)
        self._open[call.result, inode] = _OpenFile(
            appends=call.has_flag("O_APPEND"), is_synchronous=call.has_flag("SYNC")
        )

    def _name(self, call: Call, inodes: dict[str, Inode | None]) -> None:
        change = Naming(call.ended, [])
        for path, inode in inodes.items():
            parent, name = os.path.split(path)
            if (folder := self._find(parent)) is not None:
                if (before := folder.entries.get(name)) is not None:
                    self._named_before[path].append(before)
                folder.entries[name] = inode
                folder.changes.append(change)
                change.names.append((folder, name, inode))

    def _is_inside(self, path: str) -> bool:
        return f"{path}/".startswith(f"{self._root}/")

    def _find(self, path: str) -> Inode | None:
        inode = self.top if self._is_inside(path) else None
        for name in path.removeprefix(self._root).split("/")[1:]:
            inode = inode and inode.entries.get(name)
        return inode

    # --- calls with a descriptor

    def _behind_descriptor(self, call: Call) -> Inode | None:
        """Find the open file, which may have lost that name and live under another."""
        number, path, is_gone = call.descriptor
        if not is_gone and (inode := self._find(path)) is not None:
            return inode
        earlier = reversed(self._named_before.get(path, ()))
        return next((inode for inode in earlier if (number, inode) in self._open), None)

    def _follow_descriptor(self, inode: Inode, call: Call) -> None:
        file = self._open.setdefault((call.descriptor[0], inode), _OpenFile())
        if call.name == "lseek":
            file.offset = call.result
        elif call.name == "ftruncate":
            _resize(inode, call.ended, call.numbers[0])
        elif call.name == "fallocate":
            _allocate(inode, call)
        elif call.name in ("fsync", "fdatasync"):
            self._sync(call, [each for each in inode.changes if each.at < call.began])
        else:
            self._follow_write(inode, file, call)

    def _follow_write(self, inode: Inode, file: _OpenFile, call: Call) -> None:
        if call.name.startswith("pwrite"):
            offset = call.numbers[-1]
        else:
            offset = inode.size if file.appends else file.offset
            file.offset = offset + call.result
        # Before the call returns, so that a cut can tear a synchronous write too.
        _write(inode, call.ended - 0.5, offset, b"".join(call.strings)[: call.result])
        if file.is_synchronous:
            self._sync(call, inode.changes[-1:], " (O_DSYNC)")

    def _sync(self, call: Call, changes: list[Change], note: str = "") -> None:
        sync = call.ended, os.path.relpath(call.descriptor[1], self._root) + note
        self.syncs.append(sync)
        for change in changes:
            change.synced = min(change.synced, sync)


def _write(inode: Inode, at: float, offset: int, data: bytes) -> None:
    inode.changes.append(Write(at, offset, data))
    inode.size = max(inode.size, offset + len(data))


def _resize(inode: Inode, at: float, size: int) -> None:
    inode.changes.append(Resize(at, size))
    inode.size = size


def _allocate(inode: Inode, call: Call) -> None:
    offset, length = call.numbers[-2:]
    end = offset + length
    if call.has_flag("KEEP_SIZE"):
        end = min(end, inode.size)
    zeroes = call.has_flag("PUNCH_HOLE") or call.has_flag("ZERO_RANGE")
    start = min(offset, end) if zeroes else end
    _write(inode, call.ended, start, bytes(end - start))
