"""A subscription ends with the user who made it, also after a second AUTH."""

from __future__ import annotations

import pytest

from felixresp.commands.context import Kill
from tests.commands.driver import Driver

REVOCATIONS = "ACL DELUSER {}", "ACL SETUSER {} resetchannels", "CLIENT KILL USER {}"


def subscriber(driver: Driver, *commands: str):
    """A client that runs the commands as the user first, and ends as the user last."""
    for name in "first", "last":
        driver.script(f"ACL SETUSER {name} on nopass &* +@all")
    client = driver.connect()
    for command in "HELLO 3 AUTH first x", *commands:
        driver.run(command, client=client)
    assert client.user.name == b"last"
    assert client.subscriptions
    return client


def closes(driver: Driver, command: str) -> bool:
    effects = getattr(driver.run(command), "effects", ())
    return any(isinstance(effect, Kill) for effect in effects)


@pytest.mark.parametrize("subscribe", ["SUBSCRIBE a", "PSUBSCRIBE a*", "SSUBSCRIBE a"])
@pytest.mark.parametrize("revoke", REVOCATIONS)
def test_the_first_user_is_revoked(driver, subscribe, revoke):
    subscriber(driver, subscribe, "AUTH last x")

    assert closes(driver, revoke.format("first"))


def test_a_loaded_file_lacks_the_first_user(driver):
    subscriber(driver, "SUBSCRIBE a", "AUTH last x")
    driver.settings.aclfile = "users.acl"
    driver.server.users_file.data = b"user last on nopass &* +@all"

    assert closes(driver, "ACL LOAD")


@pytest.mark.parametrize("revoke", REVOCATIONS)
def test_a_repeated_subscription_belongs_to_the_last_user(driver, revoke):
    subscriber(driver, "SUBSCRIBE a", "AUTH last x", "SUBSCRIBE a")

    assert not closes(driver, revoke.format("first"))
    assert closes(driver, revoke.format("last"))


def test_the_last_users_channels_do_not_matter(driver):
    subscriber(driver, "SUBSCRIBE a", "AUTH last x")

    assert not closes(driver, "ACL SETUSER last resetchannels")
