"""Random requests: with the short way of the busiest ones, and without."""

from __future__ import annotations

import shlex
from random import Random

import pytest

from tests.commands.driver import WALL_MS, Driver
from tests.support.seeds import SEED, rounds
from tests.support.state import describe

pytestmark = pytest.mark.slow(everywhere=True)

SETUP = """
XGROUP CREATE s g 0 MKSTREAM
XGROUP CREATE s plain 0
XGROUP CONFIG SET s plain mode redis
SET text x
"""
OTHERS = f"""
XGROUP PAUSE s g
XGROUP RESUME s g
XGROUP SETID s g 0
XGROUP SETID s plain $
XGROUP CONFIG SET s g max-in-flight 2 max-attempts 2
CONFIG SET group-max-poll-entries 2
XTRIM s MAXLEN 2
XNACK s g FAIL IDS 1 {WALL_MS}-1
XCLAIM s g b 0 {WALL_MS}-0 {WALL_MS}-2
XDEL s {WALL_MS}-2
PEXPIRE s 9000
PEXPIRE text 9000
CLIENT NO-TOUCH ON
CLIENT NO-TOUCH OFF
OBJECT IDLETIME s
OBJECT IDLETIME s
MULTI
MULTI
EXEC
EXEC
XCFGSET s DUE-FIELD d UNIQUE-FIELD f
XCFGSET s RETENTION QUEUE MAX-BACKLOG 4
XCFGSET s DUE-FIELD '' UNIQUE-FIELD '' MAX-BACKLOG 0
XCRON SET s tick '* * * * * *' FIELDS f v
XACKADD s g {WALL_MS}-1 s f v
XADDONCE s {{s}}:once:a 1000 n * f v
XJOB FINISH s g {{s}}:felixresp-history 3 {WALL_MS}-1 r s
XGROUP CONFIG SET s g mode redis
""".strip().splitlines()  # fmt: skip

# A third of the runs starts with one of these.
SCHEDULING = """
XCFGSET s DUE-FIELD d UNIQUE-FIELD v MAX-BACKLOG 5
XGROUP CONFIG SET s g key-field f priority-field d
XGROUP CONFIG SET s g key-field v key-max-in-flight 2 key-rate '2 5000'
XGROUP CONFIG SET s g rate '2 5000' breaker '1 3000' max-age-ms 1500
""".strip().splitlines()

KEYS = [*["s"] * 8, "none", "text"]
GROUPS = [*["g"] * 5, *["plain"] * 3, "none"]
NUMBERS = [
    *"01239" * 4,
    *["007", "+1", "-1", "x", "999999999999999", "9223372036854775808"],
]
OPTIONS = ["COUNT", "COUNT", "BLOCK", "BLOCK", "count", "Block", "CLAIM"]
IDS = [*[f"{WALL_MS}-{seq}" for seq in range(9)], "0", "01-1"]
LAST_ID = "18446744073709551615-18446744073709551615"


def words(random: Random) -> list[str]:
    """One request; most have the shape that a short way is for."""
    pick, some = random.choice, random.choices
    key, group = pick(KEYS), pick(GROUPS)
    match random.randrange(10):
        case 0 | 1 | 2:
            id_ = pick([*["*"] * 99, "5", LAST_ID])
            due = pick([*[""] * 6, "d +1000", "d 7"]).split()
            return ["XADD", key, id_, *some("fv", k=pick([2, 2, 2, 4, 3])), *due]
        case 3 | 4:
            read = [pick(["XREADGROUP", "xreadgroup"]), "GROUP", group, pick("ab")]
            for _ in range(random.randrange(4)):
                read += [pick(OPTIONS), pick(NUMBERS)]
            return [*read, "STREAMS", key, pick(">>>>>0")]
        case 5:
            read = [pick(["XREAD", "xread"])]
            for _ in range(random.randrange(3)):
                read += [pick(OPTIONS), pick(NUMBERS)]
            return [*read, "STREAMS", key, pick([*IDS, "$", "$", "+", "x"])]
        case 6 | 7:
            return ["XACK", key, group, *some(IDS, k=pick([1, 1, 2, 3]))]
        case 8:
            options = pick(["", "", "", "NX", "XX GET", "KEEPTTL", "EX 0"])
            set_key = pick([*["text"] * 20, "s"])
            return [pick(["SET", "set"]), set_key, pick("vw"), *options.split()]
        case _:
            return shlex.split(pick(OTHERS))


@pytest.mark.parametrize("seed", range(SEED, SEED + rounds(3)))
def test_both_ways_answer_any_request_alike(seed: int) -> None:
    random = Random(seed)
    for _ in range(40):
        short, general = Driver(), Driver()
        setup = SETUP + random.choice([*SCHEDULING, *[""] * 8])
        short.script(setup)
        general.script(setup)

        for _ in range(40):
            short.now_ms = general.now_ms = short.now_ms + 1000
            if random.random() < 0.05:
                short.pass_time(1000)
                general.pass_time(1000)
            name, *rest = [word.encode() for word in words(random)]
            # spelled like Xadd, a request goes the general way
            answers = short.run([name, *rest]), general.run([name.title(), *rest])
            assert answers[0] == answers[1], (name, *rest)

        assert describe(short.keyspace) == describe(general.keyspace)
