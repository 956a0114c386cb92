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


@pytest.mark.parametrize("begins_with_last", [True, False])
def test_both_releases_read_the_users_in_postgresql(
    tmp_path, database, last, begins_with_last
):
    (tmp_path / "users.acl").write_text(USERS)
    first, second = (last, ()) if begins_with_last else ((), last)
    with start(tmp_path, first, *store_flags(database)) as server:
        run(server, "old", *REVOKE)
        server.terminate()

    for release in (second, first):
        with start(tmp_path, release, *store_flags(database)) as server:
            assert accepted(server.port) == AFTER_REVOKING
            assert not any("unknown" in line for line in server.lines)
            server.terminate()


def test_a_directory_is_rolled_back_with_its_users_as_an_acl_file(tmp_path, last):
    (tmp_path / "users.acl").write_text(USERS)
    with start(tmp_path, ()) as server:
        lines = run(server, "old", "XADD mail * a 1", *REVOKE, "ACL LIST")

    (tmp_path / "users.acl").write_bytes(b"\n".join(lines))
    with start(tmp_path, last) as server:
        assert accepted(server.port) == AFTER_REVOKING
        assert run(server, "new", "XLEN mail") == 1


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
