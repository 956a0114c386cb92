"""The merged scan of several partitions' dead letters."""

from __future__ import annotations

from functools import partial

from hiredis import Reader

from felixresp.client.round_trips import run_trips
from felixresp.protocol.encoder import encode
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.queues.letters import START, LetterScan, cursor_after
from tests.commands.driver import Driver

KEYS = b"q", b"q:{1}", b"q:{2}"


def test_a_page_can_end_among_letters_of_one_id_and_time():
    driver, seen, start = Driver(), [], START
    for key in map(bytes.decode, KEYS):
        driver.script(f"XGROUP CREATE {key} g 0 MKSTREAM")
        for id_ in ("1-0", "1-1"):
            driver.script(f"XADD {key} {id_} f v")
            driver.script(f"XPOLL {key} g w")
            driver.script(f"XNACK {key} g FATAL IDS 1 {id_}")

    for _ in range(7):
        scan, found = LetterScan(KEYS, b"g", Filter(), start), []
        while not (found or scan.is_done):
            found = run_trips(scan.step(1), partial(answers, driver))
        if found:
            seen.append((found[0].id, found[0].stream))
            start = cursor_after(found[0])

    assert seen == [(id_, key) for id_ in (b"1-1", b"1-0") for key in KEYS[::-1]]


def answers(driver, commands):
    reader = Reader()
    for command in commands:
        words = [w if isinstance(w, bytes) else str(w).encode() for w in command]
        reader.feed(encode(driver.run(words), 2))
    return [reader.gets() for _ in commands]
