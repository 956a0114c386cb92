"""Run strace so that it prints every byte written, and parse its output."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

# With a question mark: not every architecture has it.
_CALLS = (
    "openat,lseek,write,writev,pwrite64,pwritev,truncate,ftruncate,fallocate,fsync,"
    "fdatasync,?mkdir,mkdirat,?rename,?renameat,renameat2,?link,linkat,?unlink,"
    "unlinkat,?rmdir"
)
STRACE = f"strace -f --seccomp-bpf -qq -y -xx -s 100000000 -e trace={_CALLS}".split()
_UNFINISHED = " <unfinished ...>"
_DESCRIPTOR = re.compile(r"(\w+)<([\\x0-9a-f]+)>(\(deleted\))?")


@dataclass(frozen=True)
class Call:
    """A system call that succeeded. Times are line numbers of the trace."""

    began: int
    ended: int
    name: str
    strings: list[bytes]  # The quoted arguments.
    texts: list[str]  # What is before, between and after them.
    result: int

    @property
    def descriptor(self) -> tuple[int, str, bool]:
        """The first argument: its number, its path, and whether that name is gone."""
        found = _DESCRIPTOR.match(self.texts[0])
        if found is None:
            return -1, "", False
        return int(found[1]), os.fsdecode(_unhex(found[2])), bool(found[3])

    @property
    def paths(self) -> list[str]:
        """The quoted arguments as paths, each below the descriptor before it."""
        paths = []
        for before, name in zip(self.texts, self.strings, strict=False):
            found = _DESCRIPTOR.search(before)
            folder = _unhex(found[2]) if found else b""
            paths.append(os.fsdecode(os.path.normpath(os.path.join(folder, name))))
        return paths

    @property
    def numbers(self) -> list[int]:
        """The numeric arguments after the last quoted one."""
        return [int(number) for number in re.findall(r", (\d+)", self.texts[-1])]

    def has_flag(self, flag: str) -> bool:
        return flag in self.texts[-1]


def parse(lines: Iterable[str]) -> Iterator[Call]:
    """Yield the calls that succeeded, in the order in which they returned."""
    waiting: dict[str, tuple[int, str]] = {}
    for at, line in enumerate(lines):
        thread, text = line.rstrip().split(None, 1)
        began = at
        if text.endswith(_UNFINISHED):
            waiting[thread] = at, text.removesuffix(_UNFINISHED)
            continue
        if text.startswith("<..."):
            began, start = waiting.pop(thread)
            text = start + text.partition("resumed>")[2]
        call, _, result = text.rpartition(" = ")
        if call and (number := re.match(r"\d+", result)):
            name, _, arguments = call.rstrip()[:-1].partition("(")
            parts = arguments.split('"')
            strings = [_unhex(part) for part in parts[1::2]]
            yield Call(began, at, name, strings, parts[::2], int(number[0]))


def stopped_threads(text: bytes) -> set[str]:
    """Return the threads that this part of a trace shows as stopped by SIGSTOP."""
    lines = (line for line in text.split(b"\n") if b"--- stopped by SIGSTOP" in line)
    return {line.split()[0].decode() for line in lines}


def _unhex(text: str) -> bytes:
    return text.encode().decode("unicode_escape").encode("latin-1")
