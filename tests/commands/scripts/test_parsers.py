"""Seeded fuzzing of the parsers of JSON, MessagePack and struct formats.

A valid document must give its value. A damaged one must give a value or a Lua error:
any other exception of the parser would come through the driver.
"""

from __future__ import annotations

import json
import struct
from random import Random

import pytest

from tests.commands.driver import Driver

pytestmark = pytest.mark.slow(everywhere=True)

ROUNDS = 400
LETTERS = 'ab"\\/\n\0é😀'
SCALARS = (0, 1, -1, 127, 128, -33, 65536, -(2**31) - 1, 10**13, 1.5, 0.1, True, False)


def document(random: Random, depth: int = 0):
    """No table is empty, because Lua cannot tell [] from {}."""
    kind, size = random.randrange(4 if depth < 3 else 2), random.choice((1, 2, 3))
    if kind == 0:
        return random.choice(SCALARS)
    if kind == 1:
        return "".join(random.choices(LETTERS, k=random.choice((0, 3, 40, 200))))
    items = [document(random, depth + 1) for _ in range(size)]
    return items if kind == 2 else {f"k{at}": item for at, item in enumerate(items)}


def damaged(random: Random, data: bytes) -> bytes:
    at = random.randrange(len(data) + 1)
    extra = random.choice((b"", random.randbytes(1), random.randbytes(4), data[:at]))
    return data[:at] + extra + data[at + random.choice((0, 1, 1, len(data))) :]


def call(driver: Driver, expression: str, *words: bytes):
    return driver.run([b"EVAL", f"return {expression}".encode(), b"0", *words])


def survives(driver: Driver, function: str, *words: bytes) -> bool:
    """Whether the function accepts the words."""
    answer = call(driver, f"(pcall({function}, unpack(ARGV)))", *words)
    assert answer in (1, None), words
    return answer == 1


def test_json_and_messagepack(driver: Driver) -> None:
    random, accepted = Random(1), []
    for _ in range(ROUNDS):
        value = document(random)
        text = json.dumps(value, ensure_ascii=random.random() < 0.5).encode()

        packed = call(driver, "cmsgpack.pack(cjson.decode(ARGV[1]))", text)
        back = call(driver, "cjson.encode(cmsgpack.unpack(ARGV[1]))", packed)

        assert json.loads(back) == value
        accepted.append(survives(driver, "cjson.decode", damaged(random, text)))
        accepted.append(survives(driver, "cmsgpack.unpack", damaged(random, packed)))
    assert 0 < sum(accepted) < len(accepted)


@pytest.mark.parametrize(
    ("function", "opening", "last"),
    [("cjson.decode", b"[", b"1" + b"]" * 1000), ("cmsgpack.unpack", b"\x91", b"\x01")],
    ids=["json", "messagepack"],
)
def test_nesting_is_bounded(
    driver: Driver, function: str, opening: bytes, last: bytes
) -> None:
    assert survives(driver, function, opening * 1000 + last)
    assert not survives(driver, function, opening * 100_000 + last)


def test_struct(driver: Driver) -> None:
    random, accepted = Random(2), []
    for _ in range(ROUNDS):
        layout = random.choice("<>") + "".join(random.choices("bBhHiIfdx", k=4))
        numbers = [random.randrange(128) for letter in layout[1:] if letter != "x"]
        data = struct.pack(layout, *numbers)
        words = [layout.encode(), *(b"%d" % number for number in numbers)]

        assert call(driver, "struct.pack(unpack(ARGV))", *words) == data
        unpacked = call(driver, "{struct.unpack(unpack(ARGV))}", words[0], data)
        assert unpacked == [*numbers, len(data) + 1]

        wild = bytes(random.choices(b"<>!bicslTd0189 ", k=random.randrange(6)))
        offset = random.choice((b"1", b"3", b"0", b"-5", b"1e30"))
        accepted.append(survives(driver, "struct.unpack", wild, data, offset))
        accepted.append(survives(driver, "struct.pack", wild, *words[1:], b"1e300"))
        accepted.append(survives(driver, "struct.size", wild))
    assert 0 < sum(accepted) < len(accepted)
