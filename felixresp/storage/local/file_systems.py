"""What the file system under the data directory does not promise."""

from __future__ import annotations

import os
import re
from pathlib import Path

_MOUNTS = Path("/proc/self/mountinfo")
_ESCAPED = re.compile(rb"\\(\d{3})")  # A space in a name is written as \040.
_NEW_PLACE = (
    "a full disk may refuse even to overwrite a file, because {kind} writes what"
    " changes to a new place: keep some of it free"
)
# Keys are the types as Linux names them.
_RISKS = {
    **dict.fromkeys(("btrfs", "zfs", "bcachefs"), _NEW_PLACE),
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
    """Words for the operator; none where the file system does what is asked of it."""
    return _RISKS.get(kind, "").format(kind=kind)


def describe_file_system(directory: Path) -> str:
    """A line about the one that has the directory; empty where there is no risk."""
    try:
        mounts = _MOUNTS.read_bytes()
    except OSError:  # Without /proc nobody knows.
        return ""
    risk = describe_risk(find_kind(mounts, directory.resolve()))
    return f"{directory}: {risk}" if risk else ""


def find_kind(mounts: bytes, directory: Path) -> str:
    """The type of the file system that has a directory, by the lines of mountinfo."""
    found, deepest = "", 0
    for line in mounts.splitlines():
        place, _, rest = line.partition(b" - ")
        name = _ESCAPED.sub(lambda code: bytes((int(code[1], 8),)), place.split()[4])
        mount = Path(os.fsdecode(name))
        depth = len(mount.parts)
        # A later mount on the same place hides the earlier one.
        if depth >= deepest and directory.is_relative_to(mount):
            found, deepest = rest.split()[0].decode(), depth
    return found
