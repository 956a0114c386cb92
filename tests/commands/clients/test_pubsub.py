"""Publish and subscribe, as handlers answer; what is sent is in the outbox."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from felixresp.commands.context import Client, Close, Kill, Outcome
from felixresp.protocol.reply import Push, Replies
from tests.commands.driver import Driver


def sent(driver: Driver) -> Sequence[tuple[object, ...]]:
    """Each message with the ids of those who get it."""
    outbox = driver.server.channels.outbox
    messages = [(*message.push.items, message.listeners) for message in outbox]
    outbox.clear()
    return messages


def listener(driver: Driver, *lines: str) -> Client:
    client = driver.connect()
    for line in lines:
        assert isinstance(driver.run(line, client), Replies)
    return client


def test_a_message_is_sent_once_for_each_subscription_that_fits(
    driver: Driver,
) -> None:
    first = listener(driver, "SUBSCRIBE news", "PSUBSCRIBE n* x*")
    second = listener(driver, "SUBSCRIBE news", "PSUBSCRIBE *")

    assert driver.run("PUBLISH news hello") == 4

    assert sent(driver) == [
        (b"message", b"news", b"hello", (first.id, second.id)),
        (b"pmessage", b"n*", b"news", b"hello", (first.id,)),
        (b"pmessage", b"*", b"news", b"hello", (second.id,)),
    ]


def test_who_left_every_channel_is_no_listener_any_more(driver: Driver) -> None:
    client = listener(driver, "SUBSCRIBE a b", "PSUBSCRIBE *", "SSUBSCRIBE s")
    assert client.subscriptions is not None

    for line in ("UNSUBSCRIBE", "PUNSUBSCRIBE", "SUNSUBSCRIBE"):
        driver.run(line, client)

    assert client.subscriptions is None
    assert driver.run("PUBLISH a m") == driver.run("SPUBLISH s m") == 0
    assert driver.run("PUBSUB CHANNELS") == driver.run("PUBSUB SHARDCHANNELS") == []
    assert driver.run("PUBSUB NUMPAT") == 0


def test_leaving_nothing_is_answered_too(driver: Driver) -> None:
    assert driver.run("PUNSUBSCRIBE") == Push((b"punsubscribe", None, 0))


@pytest.mark.slow(everywhere=True)
def test_a_connection_listens_to_a_bounded_number_of_patterns(driver: Driver) -> None:
    client = listener(driver, "PSUBSCRIBE " + " ".join(f"p{n}" for n in range(1000)))
    driver.client = client

    assert driver.error("PSUBSCRIBE one-more").startswith("ERR A connection may listen")

    assert isinstance(driver.run("PSUBSCRIBE p0 p999"), Replies)  # it has them
    driver.run("PUNSUBSCRIBE p0")
    assert driver.error("PSUBSCRIBE " + "x" * 2**16).startswith("ERR A connection may")
    assert isinstance(driver.run("PSUBSCRIBE " + "x" * 2**15), Replies)


def test_no_pattern_is_compared_with_a_very_long_name(driver: Driver) -> None:
    name = "x" * 4096
    listener(driver, f"SUBSCRIBE {name}x")
    listener(driver, "PSUBSCRIBE *")

    assert driver.run(f"PUBLISH {name} m") == 1
    assert driver.run(f"PUBLISH {name}x m") == 1


@pytest.mark.slow
def test_the_names_a_connection_listens_to_take_bounded_memory(driver: Driver) -> None:
    name = b"x" * 2**24
    names = [b"%d%b" % (number, name) for number in range(4)]

    refused = driver.error([b"SUBSCRIBE", *names])

    assert refused == "ERR This connection listens to too many channels"
    assert isinstance(driver.run([b"SUBSCRIBE", *names[:3]]), Replies)
    assert driver.error([b"SSUBSCRIBE", names[3]]) == refused
    driver.run([b"UNSUBSCRIBE", names[0]])
    assert isinstance(driver.run([b"SSUBSCRIBE", names[3]]), Replies)


def test_a_limited_user_keeps_the_short_way_and_not_its_neighbours_channels(
    driver: Driver,
) -> None:
    driver.script("ACL SETUSER u on nopass +@all ~* &mine\n AUTH u x")

    assert driver.client.user.unrestricted
    assert driver.run("PUBLISH mine m") == 0
    assert (
        driver.error("PUBLISH yours m") == "NOPERM No permissions to access a channel"
    )


def test_who_loses_the_right_to_what_it_hears_is_closed(driver: Driver) -> None:
    driver.script("ACL SETUSER u on nopass +@all ~* &a &b*")
    clients = [driver.connect() for _ in range(3)]
    for client, line in zip(
        clients, ("SUBSCRIBE a", "PSUBSCRIBE b*", "PING"), strict=True
    ):
        driver.run("AUTH u x", client)
        driver.run(line, client)

    answer = driver.run("ACL SETUSER u resetchannels &a")

    assert isinstance(answer, Outcome)
    assert answer.effects == [Kill([clients[1].id])]
    clients[0].resp = 3
    own = driver.run("ACL SETUSER u resetchannels", clients[0])
    assert isinstance(own, Outcome)
    assert [type(effect) for effect in own.effects] == [Kill, Close]


def test_an_acl_file_may_take_channels_away_too(driver: Driver) -> None:
    driver.settings.aclfile = "users.acl"
    driver.server.users_file.data = b"user u on nopass ~* +@all &a"
    driver.script("ACL SETUSER u on nopass +@all ~* &a &b")
    clients = [driver.connect(), driver.connect()]
    for client, channel in zip(clients, "ab", strict=True):
        driver.run("AUTH u x", client)
        driver.run(f"SUBSCRIBE {channel}", client)

    answer = driver.run("ACL LOAD")

    assert isinstance(answer, Outcome)
    assert answer.effects == [Kill([clients[1].id])]


@pytest.mark.parametrize("line", ["PUBLISH c m", "SPUBLISH c m"])
def test_a_publisher_changes_nothing(driver: Driver, line: str) -> None:
    assert driver.run(line) == 0

    assert driver.changes == []
