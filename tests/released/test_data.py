"""What an earlier release stored opens whole in this one.

Each release has a folder, which never changes. `clean` was stopped with SIGTERM and
`killed` with SIGKILL; a dump is the DUMP payload of the key that it is named after.
`NAME.expected.gz` has the lines of `state.py` for the store NAME. An `interrupted`
store has none: it is a restore of `running-rates.backup` that died before its end.
`python -m tests.released.record VERSION` writes a folder.
"""

from __future__ import annotations

import gzip
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.released.state import DELIVERIES, deliveries, state
from tests.released.versions import numbers
from tests.shards.nodes import Node
from tests.support import fork_server
from tests.support.needs import find, require
from tests.support.postgresql import ALONE, execute, store_flags
from tests.support.server_process import DidNotStart, ServerProcess
from tests.support.wire import Wire, entry_ids, named

HERE = Path(__file__).parent
USERS = ("--aclfile", "users.acl")
NEWEST = max((path.parent.name for path in HERE.glob("*/killed.tar.gz")), key=numbers)


def length_of(store: Path):
    """The mark of a store's test. CI's run for each change opens all stores of the last
    release, and of each earlier one those that were killed and its backup."""
    release = store.parent.name
    if store.name == "killed.tar.gz":
        return () if release == "0.1.0" else pytest.mark.slow(everywhere=True)
    is_sampled = store.name in ("postgresql-killed.sql.gz", "running.backup")
    return pytest.mark.slow if is_sampled or release == NEWEST else pytest.mark.long


STORES = [
    pytest.param(str(path.relative_to(HERE)), marks=length_of(path))
    for ending in ("tar.gz", "backup", "sql.gz")
    for path in sorted(HERE.glob(f"*/*.{ending}"))
    if "interrupted" not in path.name
]
INTERRUPTED = [
    pytest.param(str(path.relative_to(HERE)), marks=length_of(path))
    for path in sorted(HERE.glob("*/*interrupted.*"))
]


def unpack(archive: Path, directory: Path) -> None:
    subprocess.run(["tar", "-xzf", archive, "-C", directory], check=True)


def install(store: Path, directory: Path, request: pytest.FixtureRequest):
    """As `load`, into the test's database if the store needs one."""
    url = request.getfixturevalue("database") if "postgresql" in store.name else ""
    return load(store, directory, url)


def load(store: Path, directory: Path, url: str):
    """Put the data in place; returns the flags of a server that opens it."""
    if store.name.endswith(".tar.gz"):
        unpack(store, directory)
        return USERS
    if store.suffix == ".backup":
        fork_server.run("restore", str(store), str(directory)).check_returncode()
        return ()
    require("psql")
    psql = find("psql"), "-Xq", "-v", "ON_ERROR_STOP=1", url
    subprocess.run(psql, input=gzip.decompress(store.read_bytes()), check=True)
    return store_flags(url)


def expected_file(store: Path) -> Path:
    return store.with_name(f"{store.name.split('.')[0]}.expected.gz")


def expected_lines(store: Path) -> list[str]:
    return gzip.decompress(expected_file(store).read_bytes()).decode().splitlines()


@pytest.mark.parametrize("name", STORES)
def test_a_store_opens_whole_twice_and_its_groups_go_on(name, tmp_path, request):
    store = HERE / name
    check_that_it_opens_whole(store, tmp_path, install(store, tmp_path, request))


def check_that_it_opens_whole(store: Path, directory: Path, flags) -> None:
    expected = expected_lines(store)

    for last in (False, True):  # The second start reads what this release wrote.
        with start(store, directory, flags) as server, Wire(server.port) as wire:
            found = set(state(wire, store.parent))
            missing = {line for line in expected if line not in found}
            if last:
                missing -= set(deliveries(wire))
                if "rates" not in store.name:
                    check_that_groups_deliver(wire)
            else:  # A poll would change what the second start finds.
                missing = {each for each in missing if not each.startswith(DELIVERIES)}
            assert missing == set()
            assert server.terminate() == 0, server.lines


@pytest.mark.parametrize("name", INTERRUPTED)
def test_an_interrupted_restore_is_refused_until_it_is_repeated(
    name, tmp_path, request
):
    store = HERE / name
    backup = store.with_name("running-rates.backup")
    flags = install(store, tmp_path, request)

    for _ in range(2):  # A refusal leaves the marker.
        with pytest.raises(DidNotStart, match=r"a restore .* has not finished"):
            ServerProcess.start(tmp_path, *flags).kill()

    target = [str(tmp_path)]
    if "postgresql" in name:
        target = [request.getfixturevalue("database"), "--store-allow", *ALONE]
    restored = fork_server.run("restore", str(backup), *target)
    assert restored.returncode == 0, restored.stderr
    with ServerProcess.start(tmp_path, *flags) as server, Wire(server.port) as wire:
        found = {*state(wire, store.parent), *deliveries(wire)}
    assert found >= set(expected_lines(backup))


@contextmanager
def start(store: Path, directory: Path, flags):
    if "shards" in store.name:
        with Node(directory, 2, flags=flags) as node:
            yield node.server
    else:
        with ServerProcess.start(directory, *flags) as server:
            yield server


def check_that_groups_deliver(wire: Wire) -> None:
    added = wire.call("XADD", "jobs", "*", "task", "new")
    for group in ("lease", "redis"):
        read = "XREADGROUP", "GROUP", group, "erin", "STREAMS", "jobs", ">"
        ids = entry_ids(wire.call(*read))
        assert ids[-1] == added
        assert wire.call("XACK", "jobs", group, *ids) == len(ids)


@pytest.mark.parametrize("name", ["clean", "killed"])
def test_groups_from_before_backoff_get_none(name, tmp_path):
    unpack(HERE / "0.1.0" / f"{name}.tar.gz", tmp_path)
    with ServerProcess.start(tmp_path, *USERS) as server, Wire(server.port) as wire:
        wire.call("XGROUP", "CREATE", "jobs", "new", "$")
        shown = {
            group: named(wire.call("XGROUP", "CONFIG", "GET", "jobs", group))["backoff"]
            for group in ("lease", "redis", "new")
        }

    assert shown == {"lease": b"none", "redis": b"none", "new": b"auto"}


def test_a_role_that_may_not_upgrade_the_tables_is_told(database, tmp_path):
    load(HERE / "0.2.0/postgresql-clean.sql.gz", tmp_path, database)
    execute(database, "create role guest login in role pg_read_all_data")
    flags = store_flags(database.replace("//postgres@", "//guest@"))

    with pytest.raises(DidNotStart, match="only their owner may"):
        ServerProcess.start(tmp_path, *flags).kill()
