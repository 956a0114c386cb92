"""The comparison with the peers runs to its end; numbers are not looked at."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.bench.harness.rounds import _copy_sources, running
from tests.bench.streams import goals
from tests.support.needs import REFERENCE_REDIS, needs

pytestmark = needs("gcc", REFERENCE_REDIS)


@pytest.mark.parametrize("name", ["XADD 50 pipelined", "loop 40/10 slow disk"])
@pytest.mark.long
def test_every_side_of_a_goal_has_a_row(name: str) -> None:
    lines = goals.measure([name], rounds=1, messages=200)

    header, rule, *rows = [line for line in lines if line.startswith("|")]
    assert len(rows) == len(goals.GOALS[name].ours)
    assert {line.count("|") for line in (header, rule, *rows)} == {header.count("|")}


@pytest.mark.long
def test_the_plain_side_runs_no_compiled_module() -> None:
    with running([goals.PLAIN]) as (server,):
        mapped = Path(f"/proc/{server.pid}/maps").read_text().split()

    assert any("plain Python" in line for line in server.lines)
    assert not [path for path in mapped if Path(path).match("felixresp*/*.so")]


@pytest.mark.long
def test_a_wheel_runs_in_place_of_the_checkout(tmp_path: Path) -> None:
    sources = tmp_path / "sources"
    _copy_sources(sources)
    main = sources / "felixresp/__main__.py"
    main.write_text(f"open({str(tmp_path / 'ran')!r}, 'w').close()\n{main.read_text()}")
    wheel = Path(shutil.make_archive(str(tmp_path / "wheel"), "zip", sources))

    lines = list(goals.measure(["XADD 1"], rounds=1, messages=200, wheel=wheel))

    assert lines[-1].startswith("| XADD 1, wheel ")
    assert (tmp_path / "ran").exists()
