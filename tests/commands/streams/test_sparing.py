"""A trim without a policy, by XTRIM or XADD, spares dead letters."""

from __future__ import annotations

from random import Random

import pytest

from felixresp.commands import fast_path
from felixresp.commands.context import FALLBACK
from felixresp.engine.groups.stored.eviction import evict
from felixresp.engine.keys.events import events
from felixresp.storage.formats.codec import encode_changes
from tests.commands.admission.test_restarts import StoredDriver
from tests.commands.driver import Driver
from tests.storage.harness import JournalHarness, small
from tests.support.replies import as_dict
from tests.support.seeds import SEED, rounds


def fill(driver, count=12, dead=(2, 8)):
    """Nodes of three entries, of which g has acknowledged all but the dead."""
    driver.keyspace.settings.stream_node_max_entries = 3
    driver.script("XGROUP CREATE s g 0 MKSTREAM\nXGROUP CONFIG SET s g max-attempts 1")
    for number in range(1, count + 1):
        driver.script(f"XADD s {number} f v\nXREADGROUP GROUP g c STREAMS s >")
        settle = "XNACK s g FAIL IDS 1" if number in dead else "XACK s g"
        driver.script(f"{settle} {number}-0")


def kept(driver, key="s"):
    driver.run(f"DUMP {key}")  # Loads every node.
    return [int(id_[:-2]) for id_, _ in driver.show(f"XRANGE {key} - +")]


@pytest.fixture
def stored(tmp_path):
    harness = JournalHarness(tmp_path / "data", small(checkpoint_bytes=2**30))
    harness.open()
    yield StoredDriver(harness)
    harness.store.close()


@pytest.mark.parametrize(
    ("lines", "left"),
    [
        ("XTRIM s MAXLEN 2", [2, 8, 11, 12]),
        ("XTRIM s MAXLEN ~ 2", [2, 8, 10, 11, 12]),
        ("XTRIM s MINID 12", [2, 8, 12]),
        ("XTRIM s MINID ~ 12 LIMIT 8", [2, 7, 8, 9, 10, 11, 12]),
        ("MULTI; XTRIM s MAXLEN 0; EXEC", [2, 8]),
        ("""EVAL "redis.call('XTRIM', 's', 'MAXLEN', 0)" 0""", [2, 8]),
        ("XTRIM s MAXLEN 3; XTRIM s MAXLEN 2 ACKED", [2, 8, 11, 12]),
        ("XTRIM s MAXLEN 1; XADD s MAXLEN 2 13 f v", [2, 8, 12, 13]),
        ("XADD s MAXLEN 1 13 f v", [2, 8, 13]),
        ("XADD s MAXLEN ~ 1 13 f v", [2, 8, 13]),
        ("XADD s MINID 12 13 f v", [2, 8, 12, 13]),
        ("XADD s MAXLEN 1 KEEPREF 13 f v", [13]),
        ("XTRIM s MAXLEN 1; XCFGSET s RETENTION LIMITS; XADD s MAXLEN 1 13 f v", [13]),
        ("XTRIM s MAXLEN 1; XDLQ DISCARD s g 2-0; XADD s MAXLEN 1 13 f v", [8, 13]),
        ("XTRIM s MAXLEN 1; XDEL s 2", [8, 12]),
        ("XTRIM s MAXLEN 1 KEEPREF", [12]),
        ("XTRIM s MAXLEN 1 DELREF", [12]),
        ("XCFGSET s RETENTION LIMITS; XTRIM s MAXLEN 1", [12]),
        ("CONFIG SET stream-retention limits; XTRIM s MAXLEN 1", [12]),
        ("XCFGSET s MAX-BACKLOG 5; XTRIM s MAXLEN 0", [2, 8]),
        ("XTRIM s MAXLEN 0; XDLQ DISCARD s g ALL; XTRIM s MINID 5", [8]),
        ("XTRIM s MAXLEN 0; XGROUP DESTROY s g; XTRIM s MAXLEN 1", [8]),
    ],
)
def test_what_stays(driver, lines, left):
    fill(driver)
    driver.chill(b"s")

    driver.script(lines.replace(";", "\n"))

    assert kept(driver) == left


def test_a_redriven_job_stays_until_it_is_acknowledged(driver):
    fill(driver)
    driver.script("XTRIM s MINID 5\nXDLQ REDRIVE s g ALL\nXTRIM s MAXLEN 0")
    driver.script("XREADGROUP GROUP g c STREAMS s >\nXTRIM s MAXLEN 0")
    assert kept(driver) == [2, 8]

    driver.script("XACK s g 2-0\nXNACK s g FATAL IDS 1 8-0")

    assert (driver.show("XTRIM s MAXLEN 0"), kept(driver)) == (1, [8])


@pytest.mark.parametrize("trim", ["XTRIM s MAXLEN 1", "XADD s MAXLEN 1 2 f v"])
@pytest.mark.parametrize(("mode", "is_kept"), [("lease", True), ("redis", False)])
def test_a_rejected_job_is_kept_except_in_mode_redis(driver, trim, mode, is_kept):
    driver.script(f"""
        XGROUP CREATE s g 0 MKSTREAM
        XGROUP CONFIG SET s g mode {mode}
        XADD s 0-1 f v
        XREADGROUP GROUP g c STREAMS s >
        XNACK s g FATAL IDS 1 0-1
        XADD s 1 f v
        {trim}
    """)

    assert bool(driver.show("XRANGE s 0-1 0-1")) is is_kept


@pytest.mark.parametrize("dead", [range(1, 3001), range(1, 3001, 3)], ids=str)
def test_behind_old_letters_xadd_takes_its_fast_path_until_a_trim_is_due(driver, dead):
    fill(driver, 3000, dead)
    driver.script("XTRIM s MAXLEN 0")
    request, trims = b"XADD s MAXLEN ~ 30 * f v".split(), 0

    for _ in range(300):
        if fast_path.xadd(driver.context(), request) is FALLBACK:
            driver.run(request)
            trims += 1

    assert trims == 90
    assert driver.show("XLEN s") == len(dead) + 30


@pytest.mark.parametrize("before", ["", "XTRIM s MAXLEN 0\nCOPY s t\nRENAME t s"])
def test_one_xadd_reads_a_bounded_part_of_the_stream(driver, before):
    """It meets the letters for the first time, or again, as after a start."""
    fill(driver, 3000, dead=range(1, 3001, 3))
    driver.script(f"{before}\nXDLQ DISCARD s g 2998-0")

    for _ in range(60):
        driver.chill(b"s")
        driver.server.loaded.clear()
        driver.script("XADD s MAXLEN ~ 3 * f v")
        assert sum(len(missing.nodes) for missing in driver.server.loaded) < 300

    assert driver.show("XLEN s") == 999 + 3


def test_the_log_tells_of_newly_spared_letters_once_a_minute(driver):
    fill(driver)
    notices = driver.keyspace.ledger.notices
    notices.clear()
    driver.script("XTRIM s MINID 5\nXTRIM s MINID 10")
    assert len(notices) == 1

    for _ in range(2):
        driver.now_ms += 60_000
        driver.script("XTRIM s MAXLEN 0")

    assert [line.split(";")[0] for line in notices] == [
        "XTRIM has kept 1 dead letter in stream 's'",
        "XTRIM has kept 2 dead letters in stream 's'",
    ]
    assert "RETENTION LIMITS" in notices[0]


def test_nodes_behind_a_letter_are_dropped_unread_and_together(driver):
    fill(driver, 300, dead=[1])
    driver.chill(b"s")

    assert driver.show("XTRIM s MAXLEN 3") == 296

    assert sum(len(missing.nodes) for missing in driver.server.loaded) == 1
    assert len(driver.changes) == 2
    assert len(encode_changes(driver.changes)) < 26 * 100


def test_later_trims_look_only_at_what_has_changed(driver):
    fill(driver, 300, dead=range(1, 290, 2))
    driver.chill(b"s")
    driver.script("XTRIM s MAXLEN 9")
    assert len(driver.server.loaded) <= 2
    driver.chill(b"s")
    driver.server.loaded.clear()
    driver.script("XDLQ DISCARD s g 7-0")

    assert [driver.show("XTRIM s MAXLEN ~ 0 LIMIT 3") for _ in range(5)] == [
        3,
        3,
        3,
        1,
        0,
    ]
    read = {node.first >> 64 for one in driver.server.loaded for node in one.nodes}
    assert {first for first in read if first < 289} == {7}


@pytest.mark.parametrize("mode", ["lease", "redis"])
def test_xinfo_still_knows_lag_and_entries_read(driver, mode):
    fill(driver)
    driver.script(f"""
        XGROUP CREATE s h 0
        XGROUP CONFIG SET s h mode {mode}
        XREADGROUP GROUP h c COUNT 3 STREAMS s >
        XTRIM s MAXLEN 3
    """)
    assert as_dict(driver.show("XINFO STREAM s"))["first-entry"][0] == "2-0"
    assert [as_dict(group)["lag"] for group in driver.show("XINFO GROUPS s")] == [0, 4]

    driver.script("XREADGROUP GROUP h c COUNT 2 STREAMS s >")

    groups = map(as_dict, driver.show("XINFO GROUPS s"))
    assert [(one["entries-read"], one["lag"]) for one in groups] == [(12, 0), (10, 2)]


@pytest.mark.parametrize("line", ["PING", "XDLQ REDRIVE s g ALL"])
def test_an_evicted_group_is_loaded_if_it_may_have_letters(stored, monkeypatch, line):
    fill(stored)
    stored.script(f"XGROUP CREATE s h 0\n{line}")
    stored.harness.checkpoint()
    groups = stored.keyspace.stream(0, b"s").groups.values()
    for group in groups:
        evict(group)
    read = stored.harness.store.read_groups
    monkeypatch.setattr(
        type(stored.server), "load", lambda _, missing: read(missing.groups)
    )

    assert stored.show("XTRIM s MAXLEN 0") == 10
    assert [group.resident for group in groups] == [True, False]


@pytest.mark.parametrize("how", ["crash", "stop"])
@pytest.mark.parametrize(("chosen", "left"), [("LIMITS", []), ("AUTO", [2, 8])])
def test_the_choice_of_limits_is_stored(stored, how, chosen, left):
    fill(stored)
    stored.script(f"""
        XTRIM s MAXLEN 1
        XCFGSET s RETENTION LIMITS
        XCFGSET s RETENTION {chosen}
        XCFGSET s MAX-BACKLOG 9
    """)
    stored.run([b"RESTORE", b"t", b"0", stored.run("DUMP s")])

    stored.restart(how)

    stored.script("XTRIM s MAXLEN 0\nXTRIM t MAXLEN 0")
    assert kept(stored) == kept(stored, "t") == left


def test_a_limited_trim_continues_after_a_restart(stored):
    fill(stored, dead=range(7))
    stored.harness.checkpoint()
    assert stored.show("XTRIM s MAXLEN ~ 0 LIMIT 6") == 0

    stored.restart("stop")

    assert stored.show("XTRIM s MAXLEN ~ 0 LIMIT 6") == 6


def random_trim(chance, top):
    how = chance.choice("=~")
    limit = f"LIMIT {chance.randrange(9)}" if how == "~" else ""
    if chance.random() < 0.5:
        return f"MAXLEN {how} {chance.randrange(15)} {limit}"
    return f"MINID {how} {max(top + 2 - chance.randrange(15), 0)} {limit}"


def random_work(chance, driver):
    name = chance.choice("gh")
    group = driver.keyspace.stream(0, b"s").groups[name.encode()]
    driver.script(f"XREADGROUP GROUP {name} c COUNT 3 STREAMS s >")
    for id_ in list(group.pending):
        verb = chance.choice(
            ["XACK s %s", "XNACK s %s FAIL IDS 1", "XNACK s %s FATAL IDS 1"]
        )
        driver.script(f"{verb % name} {id_ >> 64}-0")
    if listed := list(group.dead_letters.listed):
        verb, id_ = chance.choice(["REDRIVE", "DISCARD"]), chance.choice(listed)
        driver.script(f"XDLQ {verb} s {name} {id_ >> 64}-0")


def dead_letters(driver):
    return {
        id_ >> 64
        for group in driver.keyspace.stream(0, b"s").groups.values()
        for id_ in group.dead_letters.listed | group.dead_letters.redriven
    }


@pytest.mark.slow
@pytest.mark.parametrize("seed", [182, 216, *range(SEED, SEED + rounds(6))])
def test_no_trim_removes_an_entry_that_stays_without_sparing(driver, seed):
    chance, plain = Random(seed), Driver()
    for one in (driver, plain):
        fill(one, 0)
    driver.script(
        "XGROUP CREATE s h 0\nXGROUP CONFIG SET s h max-attempts 1 key-field f"
    )
    for top in range(1, 150):
        trim = random_trim(chance, top) if chance.random() < 0.3 else ""
        needed = dead_letters(driver) & set(kept(driver))
        for one in (driver, plain):
            one.script(f"XADD s {trim} {top} f {top % 3}")
        assert needed <= set(kept(driver))
        random_work(chance, driver)
        if chance.random() < 0.02:
            driver.script("COPY s t\nRENAME t s")
        if chance.random() < 0.3:
            before, trim = set(kept(driver)), random_trim(chance, top)
            driver.chill(b"s")
            plain.script(f"XTRIM s {trim}")

            removed = driver.show(f"XTRIM s {trim}")

            names = [event.name for event in events(driver.changes)]
            assert names == [b"xtrim"] * bool(removed)
            assert not removed or any(change.MUST_WAIT for change in driver.changes)
            gone = before - set(kept(driver))
            assert len(gone) == removed
            assert not gone & dead_letters(driver)
            assert removed <= (int(trim.partition("LIMIT")[2] or 0) or removed)
        assert set(kept(driver)) >= set(kept(plain)), (top, trim)

    driver.script("XTRIM s MAXLEN 0")
    assert set(kept(driver)) <= dead_letters(driver)
