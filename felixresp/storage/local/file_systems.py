"""Warnings about file systems that weaken durability or full-disk handling."""

from __future__ import annotations

import os
import re
from pathlib import Path

_MOUNTS = Path("/proc/self/mountinfo")
_ESCAPED = re.compile(rb"\\(\d{3})")  # mountinfo escapes a space as \040.
_COPY_ON_WRITE = (
    "a full disk may refuse even to overwrite a file, because {kind} writes what"
    " changes to a new place: keep some of it free"
)
# By Linux's name of the file system type.
_RISKS = {
    **dict.fromkeys(("btrfs", "zfs", "bcachefs"), _COPY_ON_WRITE),
    "xfs": (
        "a full disk may refuse to overwrite a file that was copied by reference"
        " (cp --reflink), because {kind} then writes to a new place: keep some of it"
        " free, or copy with --reflink=never"
    ),
    **dict.fromkeys(
        ("nfs", "nfs4", "cifs", "smb3"),
        "{kind} may say that data is on the disk when it is not yet: what was"
        " acknowledged is only as safe as the file server makes it",
    ),
}


def describe_risk(kind: str) -> str:
    """Return the warning for a file system type; empty if it has no known risk."""
    return _RISKS.get(kind, "").format(kind=kind)


def describe_file_system(directory: Path) -> str:
    """Return a log line about the directory's file system; empty if it is safe."""
    try:
        mounts = _MOUNTS.read_bytes()
    except OSError:  # No /proc: the type is unknown.
        return ""
    risk = describe_risk(find_kind(mounts, directory.resolve()))
    return f"{directory}: {risk}" if risk else ""


def find_kind(mounts: bytes, directory: Path) -> str:
    """Return the type of the directory's file system, given mountinfo's contents."""
    found, deepest = "", 0
    for line in mounts.splitlines():
        fields, _, rest = line.partition(b" - ")
        name = _ESCAPED.sub(lambda code: bytes((int(code[1], 8),)), fields.split()[4])
        mount = Path(os.fsdecode(name))
        depth = len(mount.parts)
        # A later mount on the same mount point hides the earlier one.
        if depth >= deepest and directory.is_relative_to(mount):
            found, deepest = rest.split()[0].decode(), depth
    return found
