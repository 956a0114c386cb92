"""The simulated disk, fed with the traces of small programs."""

from __future__ import annotations

import math
import shutil
from random import Random

import pytest

from tests.crash.power_cut.cut import FATES, Cut
from tests.crash.power_cut.recording import trace_python
from tests.support.needs import needs

pytestmark = needs("ptrace")
# It leaves a durable file "a" and a durable folder "sub".
PRELUDE = """
import mmap, os, sys
top = sys.argv[1]
a, b, sub = f"{top}/a", f"{top}/b", f"{top}/sub"
def sync(path): os.fsync(os.open(path, os.O_RDONLY))
file = os.open(a, os.O_RDWR | os.O_CREAT)
os.write(file, b"old"); os.mkdir(sub); os.fsync(file); sync(top)
"""
OLD = "a=old"


def outcomes(program: str, folder) -> set[str]:
    """Return all that a cut after the program leaves, with a dot for a zero."""
    disk, _ = trace_python(["-Sc", PRELUDE + program, f"{folder}/disk"], folder)
    found, left, dice = set(), folder / "cut", Random(0)
    for fate in [*FATES] * 15:
        Cut(math.inf, fate, dice).write(disk.top, left)
        files = sorted(path for path in left.rglob("*") if path.is_file())
        text = " ".join(f"{f.relative_to(left)}={f.read_text()}" for f in files)
        found.add(text.replace("\0", "."))
        shutil.rmtree(left)
    return found


@pytest.mark.parametrize(
    ("program", "possible"),
    [
        ("os.write(file, b'er')", {OLD, "a=old..", "a=older"}),
        ("os.write(file, b'er'); os.fdatasync(file)", {"a=older"}),
        (
            "os.write(os.open(a, os.O_RDWR | os.O_APPEND | os.O_DSYNC), b'!')",
            {"a=old!"},
        ),
        ("os.ftruncate(file, 1)", {OLD, "a=o"}),
        ("os.posix_fallocate(file, 0, 5)", {OLD, "a=old.."}),
        ("os.unlink(a); os.fsync(file)", {OLD, ""}),
        ("os.unlink(a); sync(top)", {""}),
        ("os.link(a, b); os.unlink(a)", {OLD, "a=old b=old", "b=old", ""}),
        (
            "os.link(a, b); os.unlink(a); sync(top); os.pwrite(file, b'new', 0)",
            {"b=old", "b=new"},
        ),
        ("os.rename(a, f'{sub}/a')", {OLD, "sub/a=old"}),
        ("open(b, 'w').write('x'); os.rename(b, a); sync(top)", {"a=", "a=.", "a=x"}),
    ],
)
def test_only_what_was_synced_is_certain(program, possible, tmp_path) -> None:
    assert outcomes(program, tmp_path) == possible


def test_a_write_tears_between_sectors(tmp_path) -> None:
    program = "os.ftruncate(file, 514); os.fsync(file); os.pwrite(file, b'abcd', 510)"

    ends = {text[-4:] for text in outcomes(program, tmp_path)}

    assert ends == {"....", "ab..", "..cd", "abcd"}


def test_a_change_that_the_trace_lacks_is_reported(tmp_path) -> None:
    with pytest.raises(AssertionError, match="does not know a call"):
        outcomes("mmap.mmap(file, 3)[:] = b'new'", tmp_path)
