"""A damaged file of stored users is refused, reported, and dropped on request."""

from __future__ import annotations

import json
import shutil

import pytest

from felixresp.storage.base import SharedSettings
from felixresp.storage.local.lmdb_file import database_path
from felixresp.storage.local.stored_users import (
    STORED_USERS_FILE,
    DamagedUsers,
    StoredUsers,
)
from tests.server.failover import test_stored_users
from tests.server.failover.test_stored_users import AFTER_REVOKING, REVOKE
from tests.support import fork_server

directory = test_stored_users.directory

ROWS = {b'user \xe4"': SharedSettings(b'user \xe4" on ~*', b"")}


def loaded(folder):
    users = StoredUsers(folder)
    users.load()
    return users.rows


def revoke_and_stop(deployment):
    deployment.start()
    deployment.run("old", "XADD mail * a 1", *REVOKE)
    deployment.expect(AFTER_REVOKING)
    deployment.node.stop()


def damage(path):
    path.write_text(path.read_text().replace("intern", "interm", 1))


def repair(deployment, *flags):
    done = fork_server.run("repair", str(deployment.data), *flags)
    return done.returncode, done.stdout + done.stderr


def test_no_changed_bit_changes_the_users(tmp_path):
    StoredUsers(tmp_path).save(ROWS)
    path = tmp_path / STORED_USERS_FILE
    intact, refused = path.read_bytes(), 0

    for bit in range(8 * len(intact)):
        changed = bytearray(intact)
        changed[bit // 8] ^= 1 << bit % 8
        path.write_bytes(changed)
        try:
            assert loaded(tmp_path) == ROWS  # An escape may be in capitals.
        except DamagedUsers:
            refused += 1

    assert refused > 7.9 * len(intact)


def test_a_start_adds_the_checksum(directory):
    revoke_and_stop(directory)
    path = directory.data / STORED_USERS_FILE
    content = json.loads(path.read_text())
    del content["checksum"]
    path.write_text(json.dumps(content))

    directory.start()

    directory.expect(AFTER_REVOKING)
    damage(path)
    with pytest.raises(DamagedUsers):
        loaded(directory.data)


@pytest.mark.parametrize("shards", [0, pytest.param(2, marks=pytest.mark.slow)])
def test_repair_reports_it_and_reset_users_removes_it(directory, shards):
    directory.shards = shards
    revoke_and_stop(directory)
    damage(path := max(directory.data.rglob(STORED_USERS_FILE)))
    before = path.read_bytes()

    status, report = repair(directory, "--yes")
    assert (status, "intact" in report, path.read_bytes()) == (1, False, before)
    assert f"{path} is damaged" in report
    assert f"`felixresp reset-users {directory.data}`" in report

    status, summary = directory.tool("reset-users", directory.data)
    assert (status, f"the damaged file {path}" in summary) == (0, True)
    assert not list(directory.data.rglob(STORED_USERS_FILE))
    assert f"{directory.data} is intact" in repair(directory)[1]
    directory.start()
    assert directory.run("old", "XLEN mail") == 1


@pytest.mark.slow
def test_other_damage_is_repaired_all_the_same(directory):
    revoke_and_stop(directory)
    damage(directory.data / STORED_USERS_FILE)
    database_path(directory.data).unlink()

    status, report = repair(directory, "--yes")

    assert (status, "cannot rebuild the stored users" in report) == (1, True)
    assert database_path(directory.data).exists()


@pytest.mark.slow
def test_the_file_of_another_shard_replaces_a_damaged_one(directory):
    directory.shards = 2
    revoke_and_stop(directory)
    first, second = sorted(directory.data.rglob(STORED_USERS_FILE))
    damage(first)
    assert "copy another shard's over it" in repair(directory)[1]

    shutil.copy(second, first)
    directory.start()

    directory.expect(AFTER_REVOKING)
