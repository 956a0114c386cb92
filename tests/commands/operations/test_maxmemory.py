"""What counts against maxmemory. admission/test_backpressure.py has the rest."""

from __future__ import annotations

import random

import pytest

from felixresp.engine.collections.list_value import ListValue
from felixresp.engine.keys.databases import BLOCK_BYTES
from felixresp.engine.keys.footprint import usage_bytes
from felixresp.protocol.reply import OK, Error
from felixresp.server.housekeeping.memory_watch import watch_memory
from tests.commands.driver import Driver

OOM = "OOM command not allowed when used memory > 'maxmemory'."


def split(line):
    """The driver's own parser is slow on long lines."""
    return line.encode().split() if isinstance(line, str) else line


def is_refused(reply, refusal):
    return isinstance(reply, Error) and refusal.encode() in reply.text


def transaction(driver, *lines):
    driver.run("MULTI")
    return [driver.run(split(line)) for line in (*lines, "EXEC")]


@pytest.mark.parametrize("line", ["XADD s{} * a 1", "XADD s{} * a " + "x" * 20_000])
def test_streams_are_refused_at_the_limit_though_they_are_counted_later(driver, line):
    limit = 1_500_000
    driver.run(f"CONFIG SET maxmemory {limit}")
    replies = (driver.run(split(line.format(n))) for n in range(3000))

    assert any(is_refused(reply, OOM) for reply in replies)
    assert limit < driver.keyspace.data_bytes < limit * 1.1


def test_what_began_below_the_limit_finishes(driver):
    driver.run("CONFIG SET maxmemory 50kb")
    large = "x" * 60_000

    script = [b"EVAL", b"redis.call('set', 'b', 1)", b"0"]
    transaction(driver, f"SET a {large}", script, "SET c 1")

    assert driver.run("EXISTS a b c") == 3
    assert driver.error("SET d 1") == OOM
    driver.run("DEL a")
    assert driver.run("SET d 1") == OK


def test_long_streams_and_lists_count_little(driver):
    driver.run("CONFIG SET maxmemory 200kb")
    for _ in range(1000):
        driver.run(split(f"XADD s * a {'x' * 1000}"))
        driver.run(split(f"RPUSH list {'x' * 1000}"))

    assert (driver.run("XLEN s"), driver.run("LLEN list")) == (1000, 1000)
    assert driver.run("SET a 1") == OK


def test_the_count_follows_the_data_through_random_commands(driver):
    draw, keyspace = random.Random(1), driver.keyspace
    empty = keyspace.data_bytes
    lines = (
        "SET K W", "APPEND K W", "HSET K W W", "SADD K M", "SPOP K 100", "ZADD K 1 W",
        "RPUSH K M", "LPOP K 200", "DEL K", "RENAME K k0", "COPY K k1 REPLACE",
        "MOVE K 1", "SWAPDB 0 1", "PEXPIRE K 3", "SUNIONSTORE k2 K", "XADD K * a W",
        "XGROUP CREATE K g 0 MKSTREAM", "XGROUP DESTROY K g", "XTRIM K MAXLEN 1",
        "XREADGROUP GROUP g W STREAMS K >", "XADD K IDMP p W * a 1", "PERSIST K",
    ) * 5 + ("FLUSHDB",)  # fmt: skip
    for _ in range(600):
        line, many = draw.choice(lines), " ".join(map(str, range(draw.randrange(300))))
        words = {"K": f"k{draw.randrange(8)}", "W": "w" * draw.randint(1, 99)}
        words["M"] = f"m {many}"
        driver.run(split(" ".join(words.get(word, word) for word in line.split())))
        driver.pass_time(1)
        values = [v for d in keyspace.databases for v in d.values()]
        sizes = [usage_bytes(v, 0) - v.evictable_bytes(0) for v in values]
        # Sizes are rounded down, and a group's samples may be a few changes old.
        assert abs(keyspace.data_bytes - empty - sum(sizes)) <= 100 * len(sizes)
        lists = [v.blocks * BLOCK_BYTES for v in values if isinstance(v, ListValue)]
        assert sum(d.list_bytes for d in keyspace.databases) == sum(lists)

    driver.run("FLUSHALL")
    assert keyspace.data_bytes == empty


def test_a_queue_at_the_limit_is_logged_once(driver: Driver, capfd):
    driver.run("CONFIG SET maxmemory 100kb")
    driver.run(split(f"SET backlog {'x' * 80_000}"))
    for line in (*(f"SET job {'x' * 9000}", "DEL job") * 3, "DEL backlog"):
        driver.run(split(line))
        watch_memory(driver.server.space, driver.keyspace, driver.keyspace.settings)

    first, second = "".join(capfd.readouterr()).splitlines()
    assert "maxmemory is reached" in first
    assert "well below maxmemory" in second
