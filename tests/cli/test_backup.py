"""``felixresp backup`` of a server at work, and ``felixresp restore``."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from redis import Redis
from redis.exceptions import ResponseError

from felixresp.cli import main
from felixresp.commands.error_texts import CommandError
from felixresp.server import backups
from felixresp.server.backups import Backups
from felixresp.server.dataset import Dataset
from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint.backup_file import BackupFile, write_chunks
from tests.docs.support.rules import printed
from tests.storage.harness import JournalHarness, small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support import fork_server
from tests.support.postgresql import ALONE
from tests.support.repository import ROOT
from tests.support.server_process import HOST, ServerProcess
from tests.support.waiting import WAIT_S, Deadline, until

pytestmark = pytest.mark.slow(everywhere=True)


def back_up(
    server: ServerProcess, file: Path, user: str = ""
) -> subprocess.CompletedProcess[str]:
    return fork_server.run("backup", f"redis://{user}{HOST}:{server.port}", str(file))


@pytest.mark.slow
def test_a_backup_of_a_busy_server_is_of_one_moment(tmp_path: Path) -> None:
    """Two keys that change together are the same in it, and nothing answered before it
    began is missing."""
    begun, stop, counted = threading.Event(), threading.Event(), 0
    file = tmp_path / "backup"

    def write(port: int) -> None:
        nonlocal counted
        client = Redis(HOST, port)
        while not stop.is_set():
            number = counted + 1
            with client.pipeline(transaction=True) as pipeline:
                pipeline.set("a", number).xadd("jobs", {"n": number}).set("b", number)
                pipeline.execute()
            counted = number
            if number == 100:
                begun.set()

    with ServerProcess.start(tmp_path / "old") as server:
        client = Redis(HOST, server.port)
        for number in range(300):
            client.set(f"padding {number}", "x" * 10_000)
        writer = threading.Thread(target=write, args=(server.port,))
        writer.start()
        assert begun.wait(WAIT_S)
        printed("keeper").create(client, name="keeper", password="SECRET")
        before = counted
        done = back_up(server, file, "keeper:SECRET@")
        stop.set()
        writer.join()
    assert done.returncode == 0, done.stderr

    assert main(["restore", str(file), str(tmp_path / "new")]) == 0
    with ServerProcess.start(tmp_path / "new") as server:
        client = Redis(HOST, server.port)
        a, b, length = client.get("a"), client.get("b"), client.xlen("jobs")
        assert before <= int(cast(bytes, a)) == int(cast(bytes, b)) == length <= counted
        assert client.dbsize() == 303


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[JournalHarness]:
    """It has something of everything, in its last checkpoint."""
    harness = JournalHarness(tmp_path / "harness", small())
    harness.open()
    harness.everything()
    harness.checkpoint()
    yield harness
    harness.close()


def write(harness: JournalHarness, path: Path) -> bytes:
    with harness.store.image.reader() as reader:
        path.write_bytes(b"".join(write_chunks(reader)))
    return path.read_bytes()


@pytest.mark.slow
def test_a_backup_goes_into_postgresql(
    harness: JournalHarness, database: str, tmp_path: Path
) -> None:
    write(harness, tmp_path / "backup")
    words = ["restore", str(tmp_path / "backup"), database]
    allow = f"--store-allow={ALONE[0]}"

    assert main([*words, allow]) == 0
    shared = PostgresHarness(database, small())
    shared.open()

    assert shared.describe() == harness.describe()
    shared.everything()  # Work goes on, and no number is used twice.
    shared.commit()
    shared.close()
    assert main([*words, allow]) == 1


def test_a_reload_before_the_checkpoint_ends_the_backup(
    harness: JournalHarness,
) -> None:
    """The last checkpoint lacks what was acknowledged since."""
    dataset: Any = SimpleNamespace(
        store=harness.store, keyspace=object(), save_requested=False, pruned=False
    )
    made = Backups(cast(Dataset, dataset))
    with pytest.raises(CommandError, match="TRYAGAIN"):
        made.begin(7, 1000)
    dataset.pruned = True
    made.begin(7, 1000)

    dataset.keyspace = object()

    with pytest.raises(CommandError, match="loaded its data again"):
        made.read(7, 1000)


@pytest.mark.slow
def test_damage_is_refused_with_its_place(
    harness: JournalHarness, tmp_path: Path
) -> None:
    """Every byte counts, and so does every length."""
    path = tmp_path / "backup"
    whole = write(harness, path)
    BackupFile(path)

    for at in range(0, len(whole), 7):
        path.write_bytes(whole[:at] + bytes((whole[at] ^ 0x55,)) + whole[at + 1 :])
        with pytest.raises(StoreError, match=r"offset|no backup|unknown"):
            BackupFile(path)
        path.write_bytes(whole[:at])
        with pytest.raises(StoreError, match=r"offset|no backup"):
            BackupFile(path)


def test_it_is_refused_where_there_is_data(
    harness: JournalHarness, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    write(harness, tmp_path / "backup")
    words = ["restore", str(tmp_path / "backup"), str(tmp_path / "new")]

    assert main(words) == 0
    assert main(words) == 1

    assert "has data already" in capsys.readouterr().err


def test_one_client_at_a_time_makes_a_backup(tmp_path: Path) -> None:
    with ServerProcess.start(tmp_path) as server:
        first, second = (Redis(HOST, server.port) for _ in range(2))
        first.set("a", 1)
        with pytest.raises(ResponseError, match="begin with BACKUP START"):
            first.execute_command("BACKUP", "READ")
        assert first.execute_command("BACKUP", "START")
        with pytest.raises(ResponseError, match="Another client makes a backup"):
            second.execute_command("BACKUP", "START")

        first.connection_pool.disconnect()
        deadline = Deadline()
        while True:
            deadline.check()
            try:
                assert second.execute_command("BACKUP", "START")
                break
            except ResponseError:
                continue
        until(lambda: second.execute_command("BACKUP", "READ") is not None)
        second.execute_command("DEBUG", "RELOAD")  # The store is opened anew.
        second.execute_command("BACKUP", "START")


@pytest.mark.parametrize(
    ("passed_ms", "growth", "words"),
    [(60_001, 2**40, b"for a minute"), (1, -1, b"grown too much")],
)
def test_a_slow_client_is_cut_off(
    passed_ms: int,
    growth: int,
    words: bytes,
    harness: JournalHarness,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The store cannot use its pages again until then."""
    dataset: Any = SimpleNamespace(
        store=harness.store,
        keyspace=harness.keyspace,
        save_requested=False,
        pruned=True,
    )
    made = Backups(cast(Dataset, dataset))
    monkeypatch.setattr("felixresp.storage.checkpoint.backup_file._CHUNK_BYTES", 1)

    made.begin(7, 1000)
    with pytest.raises(CommandError, match="Another client"):
        made.begin(8, 1000)
    assert made.read(7, 1000)
    made.enforce_limits(1001)
    assert made.read(7, 1000)
    monkeypatch.setattr(backups, "_GROWTH_BYTES", growth * 2**40)
    made.enforce_limits(1000 + passed_ms)

    with pytest.raises(CommandError) as refused:
        made.read(7, 1000 + passed_ms)
    assert words in refused.value.text
    made.begin(8, 1000 + passed_ms)


@pytest.mark.parametrize("name", ["pipe", "-", "stdout"])
@pytest.mark.slow
def test_a_backup_goes_into_a_pipe(name: str, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    # The backup is small enough for the pipe's buffer.
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    (tmp_path / "stdout").symlink_to("/proc/self/fd/1")  # This is what /dev/stdout is.
    with ServerProcess.start(tmp_path / "a") as server, open(reader, "rb") as pipe:
        Redis(HOST, server.port).set("a", "the value")
        done = subprocess.run(
            [sys.executable, "-m", "felixresp", "backup", server.url, name],
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            cwd=tmp_path,
            capture_output=True,
            check=True,
        )
        received = pipe.read() + done.stdout

    assert (tmp_path / "pipe").is_fifo()
    assert b"the value" in received
    (tmp_path / "received").write_bytes(received)
    BackupFile(tmp_path / "received")


def test_a_backup_keeps_mode_and_links_of_the_old_one(tmp_path: Path) -> None:
    """A hard link keeps the old backup itself."""
    file, latest, monday = (tmp_path / name for name in ("file", "latest", "monday"))
    file.write_bytes(b"old")
    file.chmod(0o600)
    latest.symlink_to(file)
    monday.hardlink_to(file)

    with ServerProcess.start(tmp_path / "a") as server:
        assert back_up(server, latest).returncode == 0

    assert latest.is_symlink()
    assert file.stat().st_mode & 0o777 == 0o600
    assert monday.read_bytes() == b"old"
    BackupFile(file)


def test_a_second_run_leaves_the_file_of_the_first(tmp_path: Path) -> None:
    unfinished = tmp_path / "backup.unfinished"
    unfinished.write_bytes(b"so far")
    with ServerProcess.start(tmp_path / "a") as server:
        first = Redis(HOST, server.port)
        first.execute_command("BACKUP", "START")

        assert "Another client" in back_up(server, tmp_path / "backup").stderr

    assert unfinished.read_bytes() == b"so far"


def test_a_backup_that_failed_leaves_the_old_one(tmp_path: Path) -> None:
    file = tmp_path / "backup"
    file.write_bytes(b"old")
    with ServerProcess.start(tmp_path / "a", "--requirepass", "secret") as server:
        done = back_up(server, file)

    assert done.returncode == 1
    assert "put the password into FELIXRESP_PASSWORD" in done.stderr
    assert file.read_bytes() == b"old"
    assert sorted(path.name for path in tmp_path.iterdir()) == ["a", "backup"]
