"""A restore gives the users that a restart would have given."""

from __future__ import annotations

import shutil
from contextlib import ExitStack

import pytest

from felixresp.storage.local.stored_users import STORED_USERS_FILE
from tests.server.failover import test_stored_users
from tests.server.failover.test_stored_users import AFTER_REVOKING, REVOKE
from tests.support import fork_server
from tests.support.postgresql import new_database
from tests.support.server_process import HOST

pytestmark = pytest.mark.slow
deployment, directory = test_stored_users.deployment, test_stored_users.directory

REPEAT = "repeat any revocation that was made after the backup"


def back_up(deployment, password):
    path = deployment.data.with_name("backup")
    url = f"redis://:{password}@{HOST}:{deployment.node.port}"
    done = fork_server.run("backup", url, str(path))
    assert done.returncode == 0, done.stderr
    return path


def restore(deployment, backup):
    """The lines about users."""
    status, output = deployment.tool(
        "restore", backup, deployment.url or deployment.data
    )
    assert status == 0, output
    return output.splitlines()[1:]


def test_the_users_are_as_at_the_backup(deployment, request):
    deployment.start()
    deployment.run(
        "old", "XADD mail * a 1", "ACL SETUSER made on >secret ~* +@all", *REVOKE
    )
    deployment.expect(AFTER_REVOKING)
    backup = back_up(deployment, "new")
    deployment.node.stop()

    files = list(backup.iterdir()) if deployment.shards else [backup]
    for password in (b"secret", b"fresh", b"leaked", b"new", b"old"):
        assert not any(password in file.read_bytes() for file in files)

    with ExitStack() as stack:
        deployment.node, deployment.data = None, deployment.data.with_name("restored")
        if deployment.url:
            postgres = request.getfixturevalue("postgres")
            deployment.url = stack.enter_context(new_database(postgres))
        changed, deleted, advice = restore(deployment, backup)
        deployment.start()

        assert changed.endswith("at the backup: default, made, worker")
        assert deleted == "users that stay deleted: intern"
        assert REPEAT in advice
        deployment.expect(AFTER_REVOKING)
        assert deployment.run("made secret", "XLEN mail") == 1
        deployment.node.stop()


def test_a_file_that_was_saved_is_no_edit_after_a_restore(directory):
    directory.start()
    directory.run("old", "ACL SETUSER worker resetpass >saved", "ACL SAVE", *REVOKE[:2])
    backup = back_up(directory, "old")
    directory.node.stop()

    shutil.rmtree(directory.data)
    restore(directory, backup)
    directory.start()

    directory.expect(["default old", "worker fresh"])


def test_a_backup_has_the_users_although_their_file_is_damaged(directory):
    directory.start()
    directory.run("old", *REVOKE)
    (directory.data / STORED_USERS_FILE).write_text("{")
    backup = back_up(directory, "new")
    directory.node.stop()

    shutil.rmtree(directory.data)
    restore(directory, backup)
    directory.start()

    directory.expect(AFTER_REVOKING)


def test_the_users_replace_those_of_an_emptied_store(deployment):
    deployment.start()
    deployment.run("old", REVOKE[0])
    backup = back_up(deployment, "old")
    deployment.run("old", "ACL DELUSER intern")
    deployment.node.stop()

    _, dropped, advice = restore(deployment, backup)
    deployment.restart()

    assert dropped == "users whose changes in the target were dropped: intern"
    assert REPEAT in advice
    deployment.expect(["default old", "worker fresh", "intern intern"])


def test_a_backup_without_users_leaves_those_of_the_target(directory):
    directory.start()
    backup = back_up(directory, "old")
    directory.run("old", *REVOKE)
    directory.node.stop()

    none, kept = restore(directory, backup)
    directory.start()

    assert none.startswith("the backup has no stored users")
    assert kept == "the target keeps its own: default, intern, worker"
    directory.expect(AFTER_REVOKING)
