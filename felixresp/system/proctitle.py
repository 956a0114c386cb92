"""What the list of processes shows of the command line: no password."""

from __future__ import annotations

import os
import re
from pathlib import Path

from felixresp.redaction import SECRET_SETTINGS

_SELF = Path("/proc/self")
_PLACE = slice(45, 47)  # These fields behind the name say where the arguments stand.
_FLAGS = "|".join((*SECRET_SETTINGS, "store")).encode()
# The first group of each is hidden. A null byte ends an argument.
_PASSWORDS = (
    rb"[\0\s]--(?:%b)[\0\s=]([^\0]*)" % _FLAGS,
    rb"[\0\s]>([^\0]*)",
    rb"://[^/?#:@\0]*:([^\0]*)@",
    rb"[?&]\w*password=([^&\0]*)",
)


def hide_passwords() -> None:
    """Write stars over them, as Redis hides them: every user of the machine may see the
    arguments. Where the system has no such file, they stay."""
    try:
        fields = (_SELF / "stat").read_bytes().rpartition(b")")[2].split()
        start, end = map(int, fields[_PLACE])
        with (_SELF / "mem").open("r+b", buffering=0) as memory:
            arguments = os.pread(memory.fileno(), end - start, start)
            for pattern in _PASSWORDS:
                for found in re.finditer(pattern, arguments, re.IGNORECASE):
                    stars = b"*" * len(found[1])
                    os.pwrite(memory.fileno(), stars, start + found.start(1))
    except (OSError, ValueError):
        return
