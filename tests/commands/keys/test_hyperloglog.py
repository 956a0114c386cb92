"""HyperLogLog counters: as Redis's byte for byte, and cheap for the server."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest

from conformance import servers, wire
from felixresp.commands.context import Unfinished
from felixresp.commands.dispatch import dispatch
from felixresp.engine.strings import hyperloglog as hll
from felixresp.protocol.encoder import encode
from felixresp.storage.formats.codec import encode_changes
from tests.commands.driver import Driver
from tests.commands.real_servers import authority, real_servers  # noqa: F401
from tests.support.seeds import SEED

KEYS = (b"hll:a", b"hll:b", b"hll:c")
STALE = bytes(10) + b"\x80"
MANY = [b"day:%d" % day for day in range(40)]


@pytest.fixture
def redis(authority: servers.Target) -> Iterator[wire.Connection]:  # noqa: F811
    with wire.Connection(authority.host, authority.port) as connection:
        yield connection
        connection.call(b"DEL", *KEYS)


def numbers(start: int, end: int) -> list[bytes]:
    return [b"%d" % number for number in range(start, end)]


def both(driver: Driver, redis: wire.Connection, *request: bytes) -> None:
    assert encode(driver.run(request), 2) == redis.call(*request).raw, request[:4]


def random_request(random: Random) -> list[bytes]:
    key, others = random.choice(KEYS), random.choices(KEYS, k=random.randrange(3))
    count = random.choice([0, 1, 1, 1, 3, 3, 20, 20, 300, 700])
    elements = [random.randbytes(random.randrange(20)) for _ in range(count)]
    name = random.choices([b"PFADD", b"PFCOUNT", b"PFMERGE", b"DEL"], [12, 4, 1, 1])[0]
    return [name, key, *(elements if name == b"PFADD" else others)]


@pytest.mark.slow
def test_random_commands_give_the_replies_and_registers_of_redis(
    driver: Driver, redis: wire.Connection
) -> None:
    random, encodings = Random(SEED), set()
    for _ in range(1000):
        request = random_request(random)
        both(driver, redis, *request)
        key = request[1]
        ours, theirs = driver.run([b"GET", key]), redis.call(b"GET", key).text
        if not isinstance(ours, bytes):
            continue
        encodings.add(ours[4])
        # Five equal registers in a row have several spellings.
        assert hll.registers_of(ours) == hll.registers_of(theirs)
        if random.random() < 0.1:  # Each goes on with the other's value.
            driver.run([b"SET", key, theirs])
            redis.call(b"SET", key, ours)

    assert encodings == {0, 1}


@pytest.mark.slow
def test_a_counter_becomes_dense_when_it_does_in_redis(
    driver: Driver, redis: wire.Connection
) -> None:
    for element in numbers(0, 1800):
        both(driver, redis, b"PFADD", KEYS[0], element)
        both(driver, redis, b"GET", KEYS[0])

    assert driver.run([b"STRLEN", KEYS[0]]) == hll.DENSE_BYTES


@pytest.mark.parametrize("lowest", [0, 1, 5, 12, 20, 30])
def test_a_large_count_is_that_of_redis(
    driver: Driver, redis: wire.Connection, lowest: int
) -> None:
    random = Random(SEED + lowest)
    ranks = [min(lowest + int(random.expovariate(0.3)), 51) for _ in range(16384)]
    bits = "".join(f"{rank:06b}" for rank in ranks)
    counter = b"HYLL\0" + STALE + int(bits, 2).to_bytes(12288, "little")

    both(driver, redis, b"SET", KEYS[0], counter)
    both(driver, redis, b"PFCOUNT", KEYS[0])


@pytest.mark.slow(everywhere=True)
def test_a_damaged_counter_is_refused_when_redis_refuses_it(
    driver: Driver, redis: wire.Connection
) -> None:
    random = Random(SEED)
    driver.run([b"PFADD", b"whole", *numbers(0, 300)])
    whole = driver.run("GET whole")
    for _ in range(300):
        at = random.randrange(len(whole))
        damaged = whole[:at] + random.randbytes(random.randrange(3)) + whole[at + 1 :]
        both(driver, redis, b"SET", KEYS[0], damaged)
        both(driver, redis, b"PFMERGE", KEYS[1], KEYS[0])
        both(driver, redis, b"PFCOUNT", KEYS[0], KEYS[1])


def test_a_count_beyond_63_bits_stays_positive(driver: Driver) -> None:
    driver.run([b"SET", b"h", b"HYLL\0" + STALE + b"\xff" * 12288])

    assert driver.run("PFCOUNT h") == 2**63 - 1


def test_the_journal_gets_only_the_changed_bytes_of_a_dense_counter(
    driver: Driver,
) -> None:
    driver.run([b"PFADD", b"h", *numbers(0, 2000)])

    assert driver.run("PFADD h new") == 1
    assert 0 < len(encode_changes(driver.changes)) < 100
    assert driver.run([b"PFADD", b"h", *numbers(0, 50_000)]) == 1
    assert len(encode_changes(driver.changes)) < hll.DENSE_BYTES + 100


def test_above_maxmemory_counters_are_only_counted(driver: Driver) -> None:
    driver.script("PFADD h a b\nCONFIG SET maxmemory 1")

    assert driver.error("PFADD h c").startswith("OOM")
    assert driver.error("PFMERGE m h").startswith("OOM")
    assert driver.run("PFCOUNT h") == 2
    assert driver.changes == []


@pytest.mark.parametrize("name", [b"PFCOUNT", b"PFMERGE"])
@pytest.mark.parametrize(
    ("meanwhile", "count"),
    [("PING", 40), ("PFADD day:39 x y", 42), ("PFADD sum x", 41), ("DEL day:39", 39)],
)
def test_others_run_during_a_long_union_which_includes_their_writes(
    driver: Driver, name: bytes, meanwhile: str, count: int
) -> None:
    for key in MANY:
        driver.run([b"PFADD", key, key])
    request, context = [name, b"sum", *MANY], driver.context()

    context.unfinished = dispatch(context, request)
    assert isinstance(context.unfinished, Unfinished)
    driver.script(meanwhile)
    answer = driver.run(request, context=context)

    assert (answer if name == b"PFCOUNT" else driver.run("PFCOUNT sum")) == count


def test_a_long_union_works_in_a_script(driver: Driver) -> None:
    for key in MANY:
        driver.run([b"PFADD", key, key])
    script = b"return redis.call('pfcount', unpack(ARGV))"

    assert driver.run([b"EVAL", script, b"0", *MANY]) == 40
