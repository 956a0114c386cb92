"""Hide passwords in the command line that ``ps`` shows."""

from __future__ import annotations

import os
import re
from pathlib import Path

from felixresp.redaction import SECRET_SETTINGS

_SELF = Path("/proc/self")
_ARGV_FIELDS = slice(45, 47)  # arg_start and arg_end, counted after the process name.
_FLAGS = "|".join((*SECRET_SETTINGS, "store")).encode()
# The first group of each pattern is hidden. A null byte ends an argument.
_PASSWORDS = (
    rb"[\0\s]--(?:%b)[\0\s=]([^\0]*)" % _FLAGS,
    rb"[\0\s]>([^\0]*)",
    # An argument without "@" matches whole, or each further URL would search it again.
    rb"://[^/?#:@\0]*:(?:([^\0]*)@|[^\0]*)",
    rb"[?&]\w*password=([^&\0]*)",
)


def hide_passwords() -> None:
    """Overwrite passwords in the arguments with stars, because every local user can
    read them; Redis hides them too. Does nothing without /proc."""
    try:
        fields = (_SELF / "stat").read_bytes().rpartition(b")")[2].split()
        start, end = map(int, fields[_ARGV_FIELDS])
        with (_SELF / "mem").open("r+b", buffering=0) as memory:
            arguments = os.pread(memory.fileno(), end - start, start)
            for pattern in _PASSWORDS:
                for found in re.finditer(pattern, arguments, re.IGNORECASE):
                    if found[1]:
                        stars = b"*" * len(found[1])
                        os.pwrite(memory.fileno(), stars, start + found.start(1))
    except OSError, ValueError:
        return
