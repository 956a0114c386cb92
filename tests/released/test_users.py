"""Revocations through an upgrade from the last release, and through a rollback."""

from __future__ import annotations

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
from tests.support.server_process import ServerProcess, free_port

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
