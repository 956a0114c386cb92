"""The short way of the busiest requests: nobody can tell that it was taken."""

from __future__ import annotations

import shlex

import pytest

from felixresp.commands.context import Block, Fallback
from felixresp.commands.fast_path import FAST_PATHS
from tests.commands.driver import Driver

SETUP = """
XGROUP CREATE s g 0 MKSTREAM
XADD s * f 1
XADD s * f 2
XADD s * f 3
XREADGROUP GROUP g a COUNT 1 STREAMS s >
SET text x
"""
SHORT = [
    "XADD s * field value",
    "xadd s * a 1 b 2 c 3",
    "XREADGROUP GROUP g a COUNT 1 BLOCK 50 STREAMS s >",
    "XREADGROUP GROUP g a BLOCK 50 COUNT 9 STREAMS s >",
    "xreadgroup group g b count 0 block 0 streams s >",
    "XREADGROUP GROUP g b COUNT 1 STREAMS s >",
    "XREADGROUP GROUP g b BLOCK 7 STREAMS s >",
    "XREADGROUP GROUP g b STREAMS s >",
    "XREAD STREAMS s 0",
    "XREAD COUNT 2 STREAMS s 0-0",
    "xread block 7 count 0 streams s $",
    "XREAD BLOCK 0 STREAMS s 99999999999999",
    "XACK s g 1-1 5-5",
    "XADD s MAXLEN ~ 1000 * f v",
    "xadd s maxlen ~ 2 * a 1 b 2",
    "XTRIM s MAXLEN ~ 1",
]
SHORT_WITHOUT_STREAM = ["PING", "ping", "GET text", "get text", "SET text y"]
GENERAL = [
    "PING text",
    "PING text more",
    "GET none",
    "GET s",
    "GET",
    "GET text more",
    "XADD none * f v",
    "XADD text * f v",
    "XADD s * f",
    "XADD s * f v f",
    "XADD s 99999999999999-1 f v",
    "XADD s MAXLEN 2 * f v",
    "XADD s MAXLEN ~ 0 * f v",
    "XADD s MAXLEN ~ 1 * f v",
    "XADD s MAXLEN ~ -1 * f v",
    "XADD s MAXLEN ~ 9 * f v f",
    "XADD s MAXLEN ~ 9 LIMIT 1 * f v",
    "XADD s MINID ~ 9 * f v",
    "XADD s * ~ 1 f 2 g",
    "XADD s * ~ 1 f 2 g 3",
    "XADD none MAXLEN ~ 9 * f v",
    "XTRIM s MAXLEN ~ 0",
    "XTRIM s MAXLEN = 1",
    "XTRIM s MAXLEN ~ x",
    "XTRIM s MINID ~ 99999999999999",
    "XTRIM text MAXLEN ~ 9",
    "XREADGROUP GROUP g a COUNT 01 BLOCK 50 STREAMS s >",
    "XREADGROUP GROUP g a COUNT -1 BLOCK 50 STREAMS s >",
    "XREADGROUP GROUP g a COUNT STREAMS s >",
    "XREADGROUP GROUP g a COUNT 1 NOACK STREAMS s >",
    "XREADGROUP GROUP g a CLAIM 5 STREAMS s >",
    "XREADGROUP GROUP g a STREAMS s t > >",
    "XREADGROUP GROUP g a STREAMS s 0",
    "XREADGROUP GROUP none a STREAMS s >",
    "XREADGROUP GROUP g a STREAMS text >",
    "XREADGROUP GROUP g STREAMS s >",
    "XREAD STREAMS none 0",
    "XREAD STREAMS text 0",
    "XREAD STREAMS s x",
    "XREAD STREAMS s +",
    "XREAD STREAMS s >",
    "XREAD STREAMS s t 0 0",
    "XREAD COUNT 1 MAXCOUNT 1 STREAMS s 0",
    "XREAD BLOCK -1 STREAMS s $",
    "XREAD STREAMS s",
    "XREAD STREAMS",
    "XACK none g 1-1",
    "XACK s none 1-1",
    "XACK s g x",
]


def words(line: str) -> list[bytes]:
    return [word.encode() for word in shlex.split(line)]


def after_setup() -> Driver:
    driver = Driver()
    driver.script(SETUP)
    return driver


@pytest.mark.parametrize("line", SHORT + SHORT_WITHOUT_STREAM)
def test_a_plain_request_takes_the_short_way(line: str) -> None:
    driver, request = after_setup(), words(line)

    answer = FAST_PATHS[request[0]](driver.context(), request)

    assert not isinstance(answer, Fallback)


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("line", SHORT + SHORT_WITHOUT_STREAM + GENERAL)
def test_both_ways_answer_alike_and_leave_the_same_behind(line, monkeypatch) -> None:
    short, general = after_setup(), after_setup()

    answers = [short.run(words(line))]
    monkeypatch.delitem(FAST_PATHS, words(line)[0])
    answers.append(general.run(words(line)))

    for answer in answers:
        if isinstance(answer, Block):
            answer.keys = tuple(answer.keys)
    assert answers[0] == answers[1]
    for state in ("XINFO STREAM s FULL", "OBJECT IDLETIME text", "GET text"):
        assert short.show(state) == general.show(state)


@pytest.mark.parametrize("line", SHORT)
def test_the_short_way_is_a_use_of_the_key(line: str) -> None:
    driver = after_setup()
    driver.now_ms += 5000
    before = driver.show("OBJECT IDLETIME s")

    driver.run(line)

    assert before == 5
    assert driver.show("OBJECT IDLETIME s") == 0


@pytest.mark.parametrize(
    "lines",
    [
        ["XADD {key} * f v"],
        ["MULTI", "XADD {key} * f v", "EXEC"],
        ["EVAL redis.call('XADD',ARGV[1],'*','f','v') 0 {key}"],
    ],
)
def test_a_user_takes_the_fast_path_for_allowed_keys_only(lines, monkeypatch) -> None:
    keys = []

    def fast_path(_ctx, request):
        keys.append(request[1])
        return b"1-0"

    monkeypatch.setitem(FAST_PATHS, b"XADD", fast_path)
    monkeypatch.setitem(FAST_PATHS, b"xadd", fast_path)
    driver = Driver()
    driver.script("ACL SETUSER app on >secret ~own +@all\nAUTH app secret")

    for key in ("own", "foreign"):
        for line in lines:
            driver.run(line.format(key=key).encode().split())

    assert keys == [b"own"]
