"""Whatever is damaged, a repair gives a store that opens, and a true report."""

from __future__ import annotations

import os
import re
import shutil
from functools import cache
from pathlib import Path
from random import Random

import pytest

from tests.storage.repair.ledger import check
from tests.storage.repair.samples import (
    Layout,
    contents,
    flip,
    overwrite,
    repair,
)
from tests.support.sweeps import long_after

_undamaged = cache(contents)


def _damage(directory: Path, layout: Layout, random: Random) -> str:
    table = random.choice(sorted(layout.pages))
    path, at = layout.path, random.choice(layout.pages[table]) * layout.page_bytes
    frames = [
        (segment, found.start())
        for segment in sorted(directory.glob("journal-*"))
        for found in re.finditer(b"\xf5fxJ|felixjnl", segment.read_bytes())
    ]
    if frames and random.random() < 0.35:
        (path, at), table = random.choice(frames), ""
    kind = random.choice(
        ["head", "bit", "bit", "bytes", "sector", "page", "page", "cut"]
    )
    if at + 4096 > path.stat().st_size:
        return ""
    if kind == "head":
        flip(path, at := at + random.randrange(24), 1 << random.randrange(8))
    elif kind in ("bit", "bytes"):
        at += (
            random.randrange(152)
            if table == "meta"
            else 4095 - int(random.random() ** 3 * 4096)
        )
        flip(path, at, 1 << random.randrange(8) if kind == "bit" else 0xFF)
    elif kind == "sector":
        overwrite(
            path, at := at + random.choice([0, 2048, 3584]), random.randbytes(512)
        )
    elif kind == "page":
        overwrite(path, at, bytes(4096))
    else:
        os.truncate(path, at)
    return f"{kind} {table} {path.name} {divmod(at, 4096)}"


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", long_after(3, range(int(os.environ.get("FELIXRESP_REPAIR_SEEDS", "12"))))
)
def test_random_damage(samples: Path, tmp_path: Path, seed: int) -> None:
    random = Random(seed)
    sample = samples / random.choice(["killed", "killed", "saved", "stopped"])
    directory = shutil.copytree(sample, tmp_path / "data")
    layout = Layout(directory)
    print(
        sample.name,
        [_damage(directory, layout, random) for _ in range(random.choice([1, 1, 3]))],
    )

    report = repair(directory)

    check(_undamaged(sample), contents(directory), report)
    assert repair(directory) == ""
