"""XADDONCE stores an entry and its name, or neither."""

from __future__ import annotations

import pytest

from tests.commands.admission.test_backpressure import is_refused, transaction
from tests.commands.admission.test_early_expiry import store


def add(name="a", note="first", rest="* f v"):
    return f"XADDONCE s {{s}}:once:{name} 1000 {note} {rest}"


def test_a_repeat_returns_the_first_until_the_name_expires(driver):
    first = driver.show(add())
    assert first == f"{driver.wall_ms}-0 first"
    driver.run("DEL s")

    driver.pass_time(999)
    assert (driver.show(add(note="second")), driver.changes) == (first, [])

    driver.pass_time(2)
    assert driver.show(add(note="third")) == f"{driver.wall_ms}-0 third"
    assert driver.show("XRANGE s - +") == [[f"{driver.wall_ms}-0", ["f", "v"]]]


def test_the_entry_is_admitted_as_by_xadd(driver):
    assert (driver.show(add(rest="NOMKSTREAM * f v")), driver.changes) == (None, [])
    driver.run("CONFIG SET stream-due-field at")

    ticket, _ = driver.show(add(rest="IDMP p i * at +5")).split()

    assert driver.show("XADD s IDMP p i * at +5") == ticket
    assert (driver.show("XSCHEDULE LEN s"), driver.show("XLEN s")) == (1, 0)


def test_it_appends_to_an_evicted_node(driver):
    driver.script("CONFIG SET stream-node-max-entries 1\nXADD s 1 f v\nXADD s 2 f v")
    driver.chill(b"s")
    driver.script("XDEL s 2\nCONFIG SET stream-node-max-entries 9")

    assert driver.show(add(rest="3 f v")) == "3-0 first"
    assert driver.server.loaded
    assert driver.show("XLEN s") == 2


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("XADDONCE text {text}:once:a 1 n * f v", "WRONGTYPE"),
        (add("list"), "WRONGTYPE"),
        ("XADDONCE s text 1 n * f v", "must begin with"),
        ("XADDONCE s {t}:once:a 1 n * f v", "must begin with"),
        ("XADDONCE s {s}:once:a 0 n * f v", "invalid expire time"),
        (f"XADDONCE s {{s}}:once:a {2**63 - 1} n * f v", "invalid expire time"),
        ("XADDONCE s {s}:once:a soon n * f v", "not an integer"),
        (add("celery-task-meta-1"), "a result's key"),
        (add("result:1"), "a result's key"),
        pytest.param(add(note="n" * 1001), "at most 1000 bytes", id="long note"),
        (add(rest="* f v f"), "wrong number of arguments"),
        (add(rest="IDMP p i"), "wrong number of arguments"),
        (add(rest="0-0 f v"), "greater than 0-0"),
    ],
)
def test_an_error_changes_nothing(driver, line, error):
    driver.script("SET text v\nRPUSH {s}:once:list v")

    assert error in driver.error(line)
    assert driver.changes == []


@pytest.mark.parametrize("error", ["FULL", "OOM", "MISCONF"])
def test_without_room_only_a_repeat_goes_through(driver, error):
    first = driver.show(add())
    driver.script("XPOLL s g c")  # A consumer's transactions may use the reserve.
    driver.script(f"XADD s * f v\nXCFGSET s MAX-BACKLOG {int(error == 'FULL')}")
    driver.script(f"CONFIG SET maxmemory {int(error == 'OOM')}")
    driver.server.space.full = error == "MISCONF"

    assert driver.show(add()) == first
    assert driver.error(add("b")).startswith(error)
    repeat, refused = transaction(driver, add(), add("b"))

    assert (repeat.decode(), refused.text.split()[0].decode()) == (first, error)
    assert (driver.show("XLEN s"), driver.show("EXISTS {s}:once:b")) == (2, 0)


def test_names_take_the_room_of_results_and_never_expire_early(driver):
    for number in range(100):
        store(driver, f"{{s}}:result:{number}")
    limit = driver.keyspace.data_bytes - 1
    driver.script(f"CONFIG SET maxmemory {limit} maxmemory-expire-results yes")

    count = sum(not is_refused(driver.run(add(number))) for number in range(200))

    assert 20 < count < 200
    assert driver.show("KEYS *:result:*") == []
    assert len(driver.show("KEYS *:once:*")) == driver.show("XLEN s") == count


def test_results_that_are_yet_to_expire_do_not_open_the_whole_reserve(driver):
    for number in range(1000):
        store(driver, f"{{s}}:result:{number}", ttl_s=100)
    store(driver, "{s}:result:large", b'{"status":"FAILED"' + bytes(2**21))
    driver.script("CONFIG SET maxmemory-expire-results yes")
    driver.script(f"CONFIG SET maxmemory {driver.keyspace.data_bytes - 200_000}")
    driver.script("SETRANGE other 900000 x")

    assert driver.error("XADD s * f v").startswith("OOM")
    assert driver.error(add()).startswith("OOM")


@pytest.mark.parametrize(
    ("rules", "refused"),
    [
        ("+xaddonce +xadd %W~s ~{s}:once:*", ""),
        ("+xaddonce ~{s}:once:* '(+xadd ~s)'", ""),
        ("+@stream -xadd ~*", "'xadd' command"),
        ("+xadd +set +get ~*", "'xaddonce' command"),
        ("+@stream %R~s ~{s}:*", "key"),
        ("+@stream ~s %R~{s}:*", "key"),
        ("+@stream ~s %W~{s}:*", "key"),
    ],
)
def test_entry_and_name_need_their_rights(driver, rules, refused):
    driver.script(f"ACL SETUSER shop on nopass {rules}\nAUTH shop x")

    reply = driver.show(add())

    assert reply.startswith("!NOPERM") == bool(refused)
    assert refused in reply
