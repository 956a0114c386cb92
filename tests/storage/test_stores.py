"""Which store a directory or a URL means."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.base import StoreError
from felixresp.storage.local.store import JournalStore
from felixresp.storage.stores import choose_store
from tests.support.extras import advice_for
from tests.support.server_process import DidNotStart, ServerProcess


@pytest.mark.parametrize(
    "name", ["data", "jobs:1", "a:/b", "./file://data", "data/file://b", "1://", "://"]
)
def test_a_directory_is_a_journal(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    settings = Settings(dir=name)

    store = choose_store(settings)
    store.open(Keyspace(settings))
    store.close()

    assert isinstance(store, JournalStore)
    assert list(Path(name).glob("*"))


@pytest.mark.parametrize(
    ("setting", "scheme"),
    [("dir", "s3"), ("dir", "PostgreSQL"), ("store", "s3"), ("store", "git+ssh")],
)
def test_a_url_that_means_no_store_is_refused_without_its_password(
    setting: str, scheme: str
) -> None:
    with pytest.raises(StoreError) as refused:
        choose_store(Settings(**{setting: f"{scheme}://user:secret@/jobs"}))

    assert f"--{setting} takes" in str(refused.value)
    assert "secret" not in str(refused.value)


def test_a_server_does_not_start_with_a_url_for_its_directory(tmp_path: Path) -> None:
    with pytest.raises(DidNotStart, match="a URL goes to --store"):
        ServerProcess.start(tmp_path, "--dir", "nosuch://data")


@pytest.mark.slow
def test_without_its_driver_postgresql_says_how_to_install_it() -> None:
    start = (
        "import sys; sys.modules['asyncpg'] = None; from felixresp.cli import main;"
        " sys.exit(main(['--port', '0', '--store', 'postgresql://host/jobs']))"
    )
    command = [sys.executable, "-c", start]
    ended = subprocess.run(command, check=False, stderr=subprocess.PIPE, text=True)

    assert ended.returncode == 1
    assert advice_for("postgresql") in ended.stderr
