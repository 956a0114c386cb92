"""After the manual's rollback, the real 0.8.0 has the users that the manual prints."""

from __future__ import annotations

import re
from functools import partial

import pytest
from redis import Redis

from tests.docs.support.commands import paste
from tests.docs.support.pages import Page
from tests.docs.support.rules import printed, signed_in
from tests.released.test_upgrade import NO_KEY_RULES_RELEASE, wrapper_for
from tests.shards.nodes import Node
from tests.support.needs import needs
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess

pytestmark = pytest.mark.slow

USERS = "task-worker", "task-producer", "viewer", "ops"
FOR_POSTGRESQL, FOR_FILES = Page("upgrading/from-0.8.md").blocks(
    "sh", "Roll back to 0.8.0"
)
KEY_RULE = re.compile(r" \+xgroup\|(keys|pausekey|resumekey|limitkey)")


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    return wrapper_for(NO_KEY_RULES_RELEASE, tmp_path_factory.mktemp("release"))


def create_users(admin: Redis) -> None:
    for user in USERS:
        printed(user).create(admin, name=user)
    printed("task-worker").create(admin)


def users_without_key_rules(admin: Redis) -> list[str]:
    users = admin.acl_list()
    assert len(set(KEY_RULE.findall(" ".join(users)))) == 4
    return [KEY_RULE.sub("", user) for user in users]


def check_users(server: ServerProcess, expected: list[str]) -> None:
    with Redis.from_url(server.url) as admin:
        assert admin.acl_list() == expected
    with Redis.from_url(signed_in(server.url)) as worker:
        assert worker.ping()


def test_users_in_a_file(old, tmp_path):
    flags = tmp_path / "data", "--aclfile", str(tmp_path / "users.acl")
    (tmp_path / "users.acl").touch()
    with ServerProcess.start(*flags) as server, Redis.from_url(server.url) as admin:
        create_users(admin)
        admin.acl_save()
        expected = users_without_key_rules(admin)

    paste(FOR_FILES, tmp_path)

    with ServerProcess.start(*flags, wrapper=old) as server:
        check_users(server, expected)


@needs("redis-cli")
def test_users_in_postgresql(old, database, tmp_path):
    flags = tmp_path, *store_flags(database)
    with ServerProcess.start(*flags) as server, Redis.from_url(server.url) as admin:
        create_users(admin)
        expected = users_without_key_rules(admin)

        paste(FOR_POSTGRESQL, tmp_path, server.port)
        assert server.terminate() == 0

    with ServerProcess.start(*flags, wrapper=old) as server:
        check_users(server, expected)


@needs("redis-cli")
@pytest.mark.parametrize("save", ["ACL SAVE", "CONFIG REWRITE"])
def test_users_of_a_file_that_were_changed_in_postgresql(save, old, database, tmp_path):
    file = tmp_path / "users"
    file.write_text(
        "user printed on >first ~mail +ping +xgroup|keys\n"
        "user deleted on >first ~mail +ping +xgroup|keys\n"
    )
    start = partial(ServerProcess.start, tmp_path, *store_flags(database))
    if save == "ACL SAVE":
        start = partial(start, "--aclfile", str(file))
    else:
        start = partial(start, file=file)

    with start() as server, Redis.from_url(server.url) as admin:
        create_users(admin)
        admin.acl_deluser("deleted")
        expected = users_without_key_rules(admin)

        assert paste(FOR_POSTGRESQL, tmp_path, server.port).split() == ["OK"] * 4
        admin.execute_command(save)
        assert server.terminate() == 0

    with start(wrapper=old) as server:
        check_users(server, expected)


@needs("redis-cli")
def test_users_of_shards_in_postgresql(old, database, tmp_path):
    with Node(tmp_path, 2, database) as node, Redis.from_url(node.server.url) as admin:
        create_users(admin)
        expected = users_without_key_rules(admin)

        paste(FOR_POSTGRESQL, tmp_path, node.port)
        assert node.stop() == 0

    with Node(tmp_path, 2, database, wrapper=old) as node:
        check_users(node.server, expected)
