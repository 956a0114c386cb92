"""What no comparison with Redis shows: large sizes, time, chance and payloads."""

import tracemalloc
from collections import Counter
from random import Random
from zlib import crc32

import pytest

from felixresp.engine.collections.members import Members
from felixresp.engine.collections.words import pack_words, unpack_words
from felixresp.engine.errors import BadPayload
from felixresp.engine.value_set import ValueSet
from felixresp.protocol.reply import OK, Error
from tests.support.replies import as_dict
from tests.support.state import describe


def names(count, start=0):
    return [b"m%d" % number for number in range(start, start + count)]


def test_a_scan_returns_every_member_that_stays_while_others_come_and_go():
    random = Random(1)
    for _ in range(10):
        members, seen, cursor = Members(), set(), 0
        staying, passing = names(300), names(random.choice((0, 3000)), 300)
        for name in staying + passing:
            members.put(name, b"")
        shrinks = bool(passing)
        while True:
            cursor, page = members.scan(cursor)
            seen.update(page)
            if not cursor:
                break
            for _ in range(random.randrange(200) if shrinks else 20):
                if not shrinks:
                    members.put(random.randbytes(8), b"")
                elif passing:
                    members.remove(passing.pop())

        assert seen >= set(staying)


def test_hscan_pages_through_a_large_hash(driver):
    driver.run([b"HSET", b"h", *(word for n in names(1000) for word in (n, n[::-1]))])
    cursor, pages = "0", []

    while not pages or cursor != "0":
        cursor, words = driver.show(f"HSCAN h {cursor} COUNT 100")
        pages.append(as_dict(words))

    assert 3 < len(pages) <= 11
    found = {field: data for page in pages for field, data in page.items()}
    assert found == {n.decode(): n[::-1].decode() for n in names(1000)}


def test_every_member_has_about_the_same_chance(driver):
    random = Random(2)
    driver.keyspace.ledger.random64 = lambda: random.getrandbits(64)
    driver.run([b"SADD", b"s", *names(300)])

    picks = Counter(driver.run("SRANDMEMBER s -30000"))

    assert set(picks) == set(names(300))
    assert 50 < min(picks.values()) <= max(picks.values()) < 160


@pytest.mark.parametrize("count", [1, 50, 250, 400])
def test_spop_takes_different_members(driver, count):
    driver.run([b"SADD", b"s", *names(300)])

    popped = driver.show(f"SPOP s {count}")

    assert len(popped) == min(count, 300)
    left = driver.show("SMEMBERS s")
    assert sorted(popped + left) == sorted(name.decode() for name in names(300))


def test_repeated_picks_are_bounded(driver):
    driver.settings.proto_max_bulk_len = 2**20
    driver.run([b"HSET", b"h", b"field", b"x" * 60_000])

    for request in ("HRANDFIELD h -2000000", "HRANDFIELD h -100 WITHVALUES"):
        assert driver.error(request) == "ERR value is out of range"


def test_sets_stay_right_while_one_command_packs_them_again(driver):
    driver.keyspace.ledger.maintenance.unpacked.count_max = 1
    driver.script("SADD a 1 2 3\nSADD b 2 3 4\nSADD c 3 2 5\nSMOVE a b 1")

    assert driver.show("SINTERSTORE a a b c") == 2
    assert driver.show("SDIFF b a c") == ["1", "4"]


@pytest.mark.slow
def test_a_jobs_hash_of_260_bytes_takes_at_most_600(driver):
    driver.keyspace.ledger.maintenance.unpacked.count_max = 10
    fields = [word for n in range(8) for word in (b"field-%d" % n, b"v" * 25)]
    tracemalloc.start()
    for number in range(2000):
        driver.run([b"HSET", b"rq:job:%012d" % number, *fields])
    driver.keyspace.ledger.unsaved = ValueSet()  # As a checkpoint does.
    used_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert used_bytes / 2000 <= 600


@pytest.fixture
def expired(driver):
    """A hash whose field ``old`` has expired, and was not removed yet."""
    driver.script("HSET h old 5 new 6\nHPEXPIRE h 10 FIELDS 1 old")
    driver.wall_ms += 10
    return driver


@pytest.mark.parametrize(
    ("request_", "reply"),
    [
        ("HMGET h old new", [None, "6"]),
        ("HEXISTS h old", 0),
        ("HGETALL h", ["new", "6"]),
        ("HSCAN h 0", ["0", ["new", "6"]]),
        ("HRANDFIELD h -2", ["new", "new"]),
        ("HPTTL h FIELDS 2 old new", [-2, -1]),
        ("HSET h old 1", 1),
        ("HSETNX h old 1", 1),
        ("HDEL h old new", 1),
        ("HINCRBY h old 1", 1),
        ("HPERSIST h FIELDS 1 old", [-2]),
        ("HEXPIRE h 100 FIELDS 1 old", [-2]),
        ("HGETEX h PERSIST FIELDS 1 old", [None]),
        ("HSETEX h FXX FIELDS 1 old 1", 0),
    ],
)
def test_an_expired_field_is_gone_before_the_timer_fires(expired, request_, reply):
    assert expired.show(request_) == reply


def test_a_write_replaces_a_hash_whose_last_field_has_expired(expired):
    expired.script("HDEL h new\nEXPIRE h 1000\nHSETEX h KEEPTTL FIELDS 1 old 7")

    assert expired.show("TTL h") == -1
    assert expired.show("HTTL h FIELDS 1 old") == [-1]


def test_fields_expire_in_slices_and_the_key_with_the_last(driver):
    fields, keyspace = names(1000), driver.keyspace
    pairs = [word for field in fields for word in (field, b"v")]
    driver.run([b"HSETEX", b"h", b"PX", b"10", b"FIELDS", b"1000", *pairs])
    driver.script("HPEXPIRE h 20 FIELDS 1 m0\nCOPY h copy\nDEL h")
    lengths = []

    while keyspace.next_expiry_ms() <= driver.wall_ms + 10:
        keyspace.expire_due_fields(driver.wall_ms + 10)
        lengths.append(driver.show("HLEN copy"))
    keyspace.expire_due_fields(driver.wall_ms + 20)

    assert lengths == [700, 400, 100, 1]
    assert [change.event for change in keyspace.take()] == [b"hexpired", b"del"]
    assert keyspace.ledger.counts["expired_subkeys"] == 1000
    assert not keyspace.ledger.maintenance.expiring


def test_the_same_expiry_again_takes_no_more_memory(driver):
    for _ in range(500):
        driver.run("HSETEX h EXAT 4000000000 FIELDS 1 a 1")

    assert len(driver.keyspace.ledger.maintenance.expiries) < 100


def test_the_same_expiry_of_a_key_again_takes_no_more_memory(driver):
    driver.run("SADD s a")
    for _ in range(50):
        assert driver.run("PEXPIREAT s 4000000000000") == 1

    assert driver.keyspace.databases[0].expiries.count == 1


def test_packed_words_read_back_or_are_refused():
    random = Random(3)
    for _ in range(1000):
        sizes = random.choices((0, 1, 254, 255, 256), k=random.randrange(4))
        words = [random.randbytes(size) for size in sizes]
        packed = pack_words(words)
        assert unpack_words(packed) == words
        try:
            read = unpack_words(mutated(random, packed + b"\0"))
        except BadPayload:
            continue
        assert len(b"".join(read)) <= len(packed) + 4


def mutated(random, data):
    at = random.randrange(len(data))
    new = random.choice((b"", b"\0", b"\1", b"\xff", random.randbytes(2), data[-4:]))
    return data[:at] + new + data[at + random.choice((0, 1, 1, 1, 7, 1000)) :]


@pytest.mark.parametrize(
    "setup",
    [
        "HSET k a 1 b 2 c 3",
        "HSETEX k EX 100 FIELDS 2 a 1 b 2",
        "SADD k a b c",
    ],
)
def test_a_changed_payload_is_refused_or_gives_a_sound_value(driver, setup):
    random, outcomes = Random(4), Counter()
    driver.run(setup)
    payload = driver.run("DUMP k")
    for _ in range(600):
        body = payload[:10] + mutated(random, payload[10:-4])
        forged = body + crc32(body).to_bytes(4, "little")
        reply = driver.run([b"RESTORE", b"new", b"0", forged, b"REPLACE"])
        outcomes[reply is OK] += 1
        if reply is OK:
            assert driver.run("COPY new again REPLACE") == 1
            keys = describe(driver.keyspace)["keys"]
            assert keys[0, b"new"] | {"number": 0} == keys[0, b"again"] | {"number": 0}
        else:
            assert isinstance(reply, Error)
            assert driver.changes == []

    assert min(outcomes[True], outcomes[False]) > 5


@pytest.mark.slow
def test_a_union_or_difference_is_counted_up_to_the_limit(driver):
    random = Random(1)
    for key, size in (b"a", 900), (b"b", 300), (b"c", 2):
        driver.run([b"SADD", key, *random.sample(names(1000), size)])
    for _ in range(100):
        keys = random.choices(["a", "b", "c", "none"], k=random.randint(1, 3))
        limit, named = random.choice([0, 1, 2, 250, 700, 5000]), " ".join(keys)
        for name, option in ("SUNION", ""), ("SUNION", "approx"), ("SDIFF", ""):
            size = driver.run(f"{name}STORE whole {named}")
            counted = f"{name}CARD {len(keys)} {named} {option}"
            assert driver.run(counted) == size
            assert driver.run(f"{counted} LIMIT {limit}") == min(size, limit or size)


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("SUNIONCARD 0 s", "ERR numkeys should be greater than 0"),
        ("SDIFFCARD 2 s", "ERR Number of keys can't be greater than number of args"),
        ("SUNIONCARD 1 s LIMIT -1", "ERR LIMIT can't be negative"),
        ("SDIFFCARD 1 s APPROX", "ERR syntax error"),
        ("SUNIONCARD 2 s text LIMIT 1", "WRONGTYPE"),
        ("SDIFFCARD 2 none text", "WRONGTYPE"),
    ],
)
def test_a_count_of_sets_refuses_bad_arguments(driver, line, error):
    driver.script("SADD s a b\nSET text v")

    assert driver.error(line).startswith(error)
