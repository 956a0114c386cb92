"""Revocations through an upgrade from the last release, and through a rollback."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.released import test_upgrade
from tests.server.failover.test_stored_users import (
    AFTER_REVOKING,
    REVOKE,
    USERS,
    accepted,
    run,
)
from tests.support.postgresql import store_flags
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S

pytestmark = pytest.mark.slow
last = test_upgrade.last


def start(tmp_path, release, *flags):
    flags = "--requirepass=old", f"--aclfile={tmp_path}/users.acl", *flags
    return ServerProcess.start(tmp_path / "data", *flags, wrapper=release)


@pytest.mark.parametrize("store", ["local", "postgresql"])
@pytest.mark.parametrize("begins_with_last", [True, False])
def test_both_releases_read_the_stored_users(
    tmp_path, last, store, begins_with_last, request
):
    (tmp_path / "users.acl").write_text(USERS)
    flags = () if store == "local" else store_flags(request.getfixturevalue("database"))
    first, second = (last, ()) if begins_with_last else ((), last)
    with start(tmp_path, first, *flags) as server:
        run(server, "old", "XADD mail * a 1", *REVOKE)
        server.terminate()

    for release in (second, first):
        with start(tmp_path, release, *flags) as server:
            assert accepted(server.port) == AFTER_REVOKING
            assert run(server, "new", "XLEN mail") == 1
            assert not any("unknown" in line for line in server.lines)
            server.terminate()


def tool(release, *words):
    command = *release, sys.executable, "-m", "felixresp", *map(str, words)
    return subprocess.run(
        command, capture_output=True, check=False, text=True, timeout=WAIT_S
    )


def test_the_last_release_refuses_only_a_backup_with_users(tmp_path, last):
    (tmp_path / "users.acl").write_text(USERS)
    backup = tmp_path / "backup"
    with start(tmp_path, ()) as server:
        address = f"@{HOST}:{server.port}"
        assert tool(last, "backup", f"redis://:old{address}", backup).returncode == 0

        run(server, "old", *REVOKE)
        refused = tool(last, "backup", f"redis://:new{address}", backup)
        assert (refused.returncode, "later release" in refused.stderr) == (1, True)
        assert tool((), "backup", f"redis://:new{address}", backup).returncode == 0

    # After a rollback, this release's tool restores for the last release's server.
    (tmp_path / "data").rename(tmp_path / "lost")
    assert tool((), "restore", backup, tmp_path / "data").returncode == 0
    with start(tmp_path, last) as server:
        assert accepted(server.port) == AFTER_REVOKING


def test_protected_mode_stays_off_through_a_rolling_upgrade(tmp_path, database, last):
    (tmp_path / "users.acl").touch()
    flags = store_flags(database)
    with start(tmp_path, (), *flags, f"--port={free_port()}") as server:
        run(server, "old", "CONFIG SET protected-mode no")
        server.terminate()

    # Every start gets a new port, so the store sees three different servers.
    for release in (last, ()):
        with start(tmp_path, release, *flags, f"--port={free_port()}") as server:
            assert run(server, "old", "CONFIG GET protected-mode")[1] == b"no"
            server.terminate()
