"""XACKADD does both of its halves, or neither."""

from __future__ import annotations

import re

import pytest

from felixresp.commands.ports import PortKind


@pytest.fixture(autouse=True)
def receipt(driver):
    driver.script("XADD s 1-0 f v\nXADD s 2-0 f v\nXGROUP CREATE s g 0")
    return re.search("1-0:[0-9a-f]+", str(driver.show("XPOLL s g c COUNT 1")))[0]


def pending(driver):
    return driver.show("XPENDING s g")[0]


@pytest.mark.parametrize("by_receipt", [False, True])
def test_a_resent_step_adds_one_entry(driver, receipt, by_receipt):
    line = f"XACKADD s g {receipt if by_receipt else '1-0'} t a 1 b 2"

    id_ = driver.show(line)

    assert (driver.show(line), driver.changes) == (None, [])
    assert driver.show("XRANGE t - +") == [[id_, ["a", "1", "b", "2"]]]
    assert pending(driver) == 0


@pytest.mark.parametrize("id_", ["2-0", "3-0", "1-0:00000000000000ff"])
def test_without_an_ack_nothing_is_added(driver, id_):
    assert (driver.show(f"XACKADD s g {id_} t f v"), driver.changes) == (None, [])


@pytest.mark.parametrize(("how", "added"), [("FAIL", 1), ("FATAL", 0)])
def test_a_dead_letter_is_finished_only_where_xack_does_so(driver, how, added):
    driver.script(f"XGROUP CONFIG SET s g max-attempts 1\nXNACK s g {how} IDS 1 1-0")

    driver.run("XACKADD s g 1-0 t f v")

    assert (driver.show("XLEN t"), driver.show("XDLQ LEN s g")) == (added, 1 - added)


@pytest.mark.parametrize(
    ("args", "error"),
    [
        ("s g 1-0 text f v", "WRONGTYPE"),
        ("text g 1-0 t f v", "WRONGTYPE"),
        ("s g 1-0 full f v", "FULL"),
        ("s g 1-0 last f v", "ERR The stream has exhausted"),
        ("s h 1-0 t f v", "NOGROUP"),
        ("none g 1-0 t f v", "NOGROUP"),
        ("s g one t f v", "ERR Invalid stream ID"),
        ("s g 1-0 t f v f", "ERR wrong number of arguments for 'xackadd'"),
    ],
)
def test_an_error_changes_nothing(driver, args, error):
    driver.script(f"""
        SET text v
        XADD full * f v
        XCFGSET full MAX-BACKLOG 1
        XADD last {2**64 - 1}-{2**64 - 1} f v
    """)

    assert driver.error(f"XACKADD {args}").startswith(error)
    assert driver.changes == []


def test_a_full_stream_takes_its_own_next_step(driver):
    driver.run("XCFGSET s MAX-BACKLOG 1")

    driver.script("XACKADD s g 1-0 s f v")

    assert (driver.show("XLEN s"), pending(driver)) == (3, 0)


def test_a_waiting_duplicate_absorbs_the_next_step(driver):
    driver.run("CONFIG SET stream-unique-field u")
    first = driver.show("XADD t * u a")

    assert (driver.show("XACKADD s g 1-0 t u a"), pending(driver)) == (first, 0)


@pytest.mark.parametrize(
    ("rules", "refused"),
    [
        ("+@consume +xadd ~s %W~t group:s/g", ""),
        ("+@consume ~s '(+xadd ~t)'", ""),
        ("+@consume ~*", "'xadd' command"),
        ("+xadd +xack ~*", "'xackadd' command"),
        ("+@consume +xadd ~s %R~t", "key"),
        ("+@consume ~s ~t '(+xadd ~other)'", "key"),
        ("+@consume +xadd ~t", "key"),
        ("+@consume +xadd ~* group:s/other", "group"),
    ],
)
def test_both_halves_need_their_rights(driver, rules, refused):
    driver.script(f"ACL SETUSER worker on nopass {rules}\nAUTH worker x")

    reply = driver.show("XACKADD s g 1-0 t f v")

    assert reply.startswith("!NOPERM") == bool(refused)
    assert refused in reply


def test_in_a_cluster_both_keys_share_a_slot(driver):
    assert driver.show("COMMAND GETKEYS XACKADD s g 1-0 t f v") == ["s", "t"]
    driver.client.port_kind = PortKind.CLUSTER
    driver.client.choose_path()

    assert driver.error("XACKADD s g 1-0 t f v").startswith("CROSSSLOT")
    assert driver.show("XACKADD s g 1-0 {s}t f v") == f"{driver.wall_ms}-0"


def test_the_next_step_may_be_for_later(driver):
    driver.run("CONFIG SET stream-due-field at")
    assert "due field" in driver.error("XACKADD s g 1-0 t at soon")
    assert (driver.show("EXISTS t"), pending(driver)) == (0, 1)

    driver.script("XACKADD s g 1-0 t at +5")

    assert (driver.show("XSCHEDULE LEN t"), pending(driver)) == (1, 0)
