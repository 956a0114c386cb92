"""``felixresp move``: there and back, everything is as it was."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from felixresp.cli import main
from felixresp.config import Settings
from felixresp.storage.base import SharedSettings
from tests.storage.harness import JournalHarness, small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.postgresql import ALONE, store_flags
from tests.support.server_process import ServerProcess, free_port
from tests.support.wire import Wire

ALLOW = f"--store-allow={ALONE[0]}"


@pytest.mark.slow
def test_data_goes_to_postgresql_and_back(
    database: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    harness = JournalHarness(tmp_path, small())
    harness.open()
    harness.everything()
    harness.commit()
    before = harness.describe()
    harness.store.close()

    assert main(["move", str(harness.directory), database, ALLOW]) == 0
    shared = PostgresHarness(database, small())
    shared.open()
    there = shared.describe()
    shared.everything()  # Work goes on.
    shared.commit()
    later = shared.describe()
    shared.store.save_settings(
        {
            b"timeout": SharedSettings(b"0", b"5"),
            b"user a": SharedSettings(b"", b"user a"),
        }
    )
    shared.close()
    back = JournalHarness(tmp_path / "back", small())
    assert main(["move", database, str(back.directory), ALLOW]) == 0
    back.open()

    assert capsys.readouterr().out.endswith("is not moved: timeout\n")
    assert list(back.store.load_settings()) == [b"user a"]
    assert there == before
    assert back.describe() == later
    back.close()


@pytest.mark.parametrize("store", ["directory", "database"])
@pytest.mark.parametrize("command", ["move", "restore"])
@pytest.mark.slow
def test_keys_that_were_deleted_in_the_target_take_no_new_ones_along(
    command: str,
    store: str,
    request: pytest.FixtureRequest,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Both have the same numbers, and the old records take several checkpoints."""
    for module in ("local.lmdb_writer", "postgresql.checkpoint.record_table"):
        monkeypatch.setattr(f"felixresp.storage.{module}._GARBAGE_MAX", 3)
    url = request.getfixturevalue("database") if store == "database" else ""
    flags = store_flags(url) if url else ()
    source, backup, target = (tmp_path / name for name in ("old", "backup", "new"))
    adds = [("XADD", key, f"{n}-0", "f", key) for key in "ab" for n in range(1, 500)]
    with ServerProcess.start(target, *flags) as trial, Wire(trial.port) as client:
        client.call_many([*adds, ("SAVE",), ("FLUSHALL",)])
    with ServerProcess.start(source) as server, Wire(server.port) as client:
        client.call_many([("XADD", key, "7-0", "f", "v") for key in "xy"])
        assert main(["backup", server.url, str(backup)]) == 0

    origin = source if command == "move" else backup
    assert main([command, str(origin), url or str(target), ALLOW]) == 0

    with ServerProcess.start(target, *flags) as server, Wire(server.port) as client:
        found = [client.call("XRANGE", key, "-", "+") for key in "xy"]
    assert found == [[[b"7-0", [b"f", b"v"]]]] * 2


@pytest.mark.parametrize("command", ["move", "restore"])
def test_an_argument_too_many_is_not_quoted_with_its_password(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit):
        main([command, "a", "b", "postgresql://me:s3cret@db.example/jobs"])

    assert "s3cret" not in capsys.readouterr().err


def test_a_backup_in_a_pipe_is_refused_with_the_next_step(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    reading, writing = os.pipe()
    with open(reading), open(writing, "w"):
        assert main(["restore", f"/dev/fd/{reading}", str(tmp_path)]) == 1

    assert "save the backup to a file" in capsys.readouterr().err


def test_a_store_with_a_running_server_is_not_moved(
    database: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.undo()  # The fixture's short lease: the server has the real one.
    port = free_port()
    with ServerProcess.start(tmp_path, *store_flags(database), port=port):
        assert main(["move", database, str(tmp_path / "new"), ALLOW]) == 1

    error = capsys.readouterr().err
    assert f":{port} owns the data" in error
    assert "stop all its servers first" in error


@pytest.mark.parametrize(
    ("source", "target", "words"),
    [
        ("missing", "new", "there is no directory"),
        ("empty", "new", "has no data"),
        ("full", "full too", "has data already"),
    ],
)
def test_a_move_that_makes_no_sense_is_refused(
    source: str,
    target: str,
    words: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    for name in ("empty", "full", "full too"):
        harness = JournalHarness(tmp_path / name, Settings())
        harness.open()
        if name != "empty":
            harness.append()
            harness.commit()
        harness.store.close()

    places = [str(tmp_path / name / "life-0") for name in (source, target)]
    assert main(["move", *places]) == 1
    assert words in capsys.readouterr().err
