"""XJOB lists jobs by state in bounded steps, and changes only the given job."""

import random

import pytest

from felixresp.commands.groups.xjob import batch as xjob_batch
from felixresp.commands.groups.xjob import command as xjob
from felixresp.commands.groups.xjob import scan as xjob_scan
from tests.commands.driver import Driver
from tests.support.replies import as_dict

pytestmark = pytest.mark.slow(everywhere=True)


@pytest.fixture
def driver():
    driver = Driver()
    driver.settings.stream_node_max_entries = 3
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    driver.script("XCFGSET s DUE-FIELD due UNIQUE-FIELD u")
    return driver


@pytest.fixture
def busy(driver):
    """1 is finished, 2 dead, 3 retrying, 4 running, 5 owed, and 6 is new."""
    for number in range(1, 7):
        driver.script(f"XADD s {number}-0 n job{number}")
    driver.script("""
        XPOLL s g ann COUNT 5
        XACK s g 1-0
        XNACK s g FATAL IDS 1 2-0
        XNACK s g FAIL IDS 1 3-0 DELAY 60000 REASON Timeout
        XNACK s g SILENT IDS 1 5-0
    """)
    return driver


def scan(driver, state, options="", group="g"):
    """Follow the cursor; return the rows and the number of calls."""
    cursor, rows = "0", []
    for calls in range(1, 1000):
        cursor, more = driver.show(f"XJOB SCAN s {group} {state} {cursor} {options}")
        rows += map(as_dict, more)
        if cursor == "0":
            return rows, calls
    pytest.fail("the scan does not end")


def ids(driver, state, options=""):
    return [row["id"] for row in scan(driver, state, options)[0]]


def test_a_row_has_the_state_and_the_last_failure(busy):
    assert scan(busy, "RETRYING")[0] == [
        {
            "id": "3-0",
            "state": "retrying",
            "attempts": 1,
            "consumer": "ann",
            "since": 0,
            "until": busy.wall_ms + 60_000,
            "reason": "Timeout",
            "fields": ["n", "job3"],
            "cut": 0,
        }
    ]
    states = [row["state"] for row in scan(busy, "ALL")[0]]
    assert states == ["finished", "dead", "retrying", "running", "waiting", "waiting"]


def test_a_search_reads_fields_and_reasons_but_not_ids(busy):
    assert ids(busy, "WAITING", "TEXT job6") == ["6-0"]
    assert ids(busy, "RETRYING", "TEXT meou") == ["3-0"]
    assert ids(busy, "ALL", "TEXT 6-0") == []


@pytest.mark.parametrize("seed", range(6))
def test_pages_agree_with_xexplain(driver, seed):
    chance = random.Random(seed)
    if seed % 2:
        driver.script("XGROUP CONFIG SET s g key-field k")
    every = [f"{number}-0" for number in range(1, 61)]
    for id_ in every:
        driver.script(f"XADD s {id_} k {chance.randrange(12)}")
    for _ in range(60):
        id_ = chance.choice(every)
        steps = (
            "XPOLL s g c COUNT 3",
            f"XACK s g {id_}",
            f"XNACK s g FAIL IDS 1 {id_} DELAY {chance.choice((0, 9000))}",
            f"XJOB RUN s g {id_}",
            f"XJOB CANCEL s g {id_}",
        )
        driver.script(chance.choice(steps))
    stories = [as_dict(driver.show(f"XEXPLAIN s g {id_}")) for id_ in every]
    for state, explained in (
        ("WAITING", ("new", "owed")),
        ("RUNNING", ("claimed",)),
        ("RETRYING", ("delayed",)),
    ):
        driver.chill(b"s")
        expected = [one["id"] for one in stories if one["state"] in explained]
        assert ids(driver, state, f"COUNT {seed + 1}") == expected


@pytest.mark.parametrize("step", [1, xjob_scan._RANKING_STEP])
@pytest.mark.parametrize("count", [1, 4, 100])
def test_scheduled_jobs_come_soonest_first(driver, monkeypatch, count, step):
    monkeypatch.setattr(xjob_scan, "_RANKING_STEP", step)
    chance = random.Random(count)
    delays = [1000 * chance.randint(1, 9) for _ in range(40)]
    tickets = [driver.show(f"XADD s * due +{delay}") for delay in delays]
    driver.script(f"XDEL s {tickets.pop(7)}")
    del delays[7]
    driver.chill(b"s")

    order = sorted(range(len(delays)), key=delays.__getitem__)
    assert ids(driver, "SCHEDULED", f"COUNT {count}") == [tickets[at] for at in order]
    assert ids(driver, "SCHEDULED", f"COUNT {count} TEXT +3000") == [
        ticket for ticket, delay in zip(tickets, delays, strict=True) if delay == 3000
    ]


@pytest.mark.parametrize(("state", "due"), [("WAITING", "0"), ("SCHEDULED", "+9")])
def test_a_long_search_is_split_into_calls(driver, monkeypatch, state, due):
    monkeypatch.setattr(xjob, "_TURN_WORK", 1)
    monkeypatch.setattr(xjob, "_CALL_WORK", 10_000)
    added = [driver.show(f"XADD s * due {due} n job{n}") for n in range(60)]

    rows, calls = scan(driver, state, "TEXT job59")

    assert [row["id"] for row in rows] == added[-1:]
    assert calls > 5


def test_only_scan_cuts_long_values(driver):
    driver.script(f"XADD s 1-0 f {'x' * 1001}")
    (row,), _ = scan(driver, "WAITING")
    assert (row["fields"], row["cut"]) == (["f", "x" * 1000], 1)
    assert as_dict(driver.show("XJOB GET s g 1-0"))["fields"] == ["f", "x" * 1001]


def test_without_groups_every_entry_waits(driver):
    driver.script("XGROUP DESTROY s g\nXADD s 1-0 f v")
    assert (ids(driver, "WAITING"), ids(driver, "RUNNING")) == (["1-0"], [])
    assert driver.show("XJOB CANCEL s '' 1-0") == 1


def test_a_scheduled_job_runs_once_and_stays_unique(driver):
    ticket = driver.show(f"XADD s * id j1 due {driver.wall_ms + 5000} u one")
    driver.script("XADD s * due +1\nXADD s * f v")
    driver.chill(b"s")

    id_ = driver.show(f"XJOB RUN s g {ticket}")

    assert driver.show(f"XJOB RUN s g {ticket}") is None
    assert driver.show("XADD s * u one") == id_
    driver.pass_time(10_000)
    (row,), _ = scan(driver, "ALL", "TEXT j1")
    assert (row["id"], row["fields"]) == (id_, ["id", "j1", "due", "0", "u", "one"])


def test_a_retrying_job_runs_now_with_its_history(busy):
    history = as_dict(busy.show("XEXPLAIN s g 3-0"))["history"]

    replies = [busy.show(f"XJOB RUN s g {number}-0") for number in range(1, 8)]

    assert replies == [None, None, "3-0", None, None, None, None]
    assert "3-0" in str(busy.show("XPOLL s g bob COUNT 1"))
    story = as_dict(busy.show("XEXPLAIN s g 3-0"))
    assert (story["attempts"], story["history"][:1]) == (2, history)


def test_cancel_spares_jobs_that_run_or_are_over(busy):
    ticket = busy.show("XADD s * due +5000")

    replies = [busy.show(f"XJOB CANCEL s g {number}-0") for number in range(1, 8)]

    assert replies == [0, 0, 1, 0, 1, 1, 0]
    assert busy.show(f"XJOB CANCEL s g {ticket}") == 1
    assert (ids(busy, "ALL"), ids(busy, "SCHEDULED")) == (["1-0", "2-0", "4-0"], [])
    assert as_dict(busy.show("XGROUP DESCRIBE s g"))["backlog"] == 1


@pytest.mark.parametrize(
    ("args", "error"),
    [
        ("SCAN s other WAITING 0", "NOGROUP"),
        ("SCAN s g DONE 0", "ERR syntax"),
        ("SCAN s g WAITING -1", "ERR invalid cursor"),
        ("SCAN s g WAITING 0 COUNT 0", "ERR COUNT"),
        ("RUN none g 1-0", "NOGROUP"),
        ("CANCEL s g one", "ERR Invalid stream ID"),
        ("ADD s f v f", "ERR wrong number of arguments for 'xjob|add'"),
        ("ADD s due soon", "ERR The due field"),
    ],
)
def test_bad_input_changes_nothing(busy, args, error):
    assert busy.error(f"XJOB {args}").startswith(error)
    assert (busy.changes, busy.server.actions) == ([], [])


@pytest.mark.parametrize("verb", ["SETID", "SEEK"])
def test_only_a_move_that_repeats_jobs_is_logged(busy, verb):
    busy.script(f"XGROUP SETID s g $\nXGROUP {verb} s g 1-0\nXGROUP {verb} s g 1-0")

    (line,) = busy.server.actions
    assert line.endswith("rewound group 'g' of stream 's'")


def test_add_tells_a_duplicate_and_does_not_log_it(busy):
    busy.script("XCFGSET s UNIQUE-FIELD u")
    id_ = busy.show("XJOB ADD s u 1")

    assert busy.show("XJOB ADD s u 1") == id_
    assert busy.show("XJOB ADD s withstatus u 1") == [id_, "duplicate"]
    assert len(busy.server.actions) == 1
    assert busy.show("XJOB ADD s WITHSTATUS u 2")[1] == "added"
    assert "wrong number of arguments" in busy.show("XJOB ADD s other u 3")


def test_each_change_is_logged_with_its_user(busy):
    busy.script("ACL SETUSER ops on >pw ~s +@manage +xjob|add +xadd\nAUTH ops pw")
    id_ = busy.show("XJOB ADD s f v")
    for _ in range(2):  # The second round changes nothing.
        busy.script("""
            XJOB RUN s g 3-0
            XJOB CANCEL s g 6-0
            XGROUP PAUSE s g
            XDLQ DISCARD s g ALL DRYRUN
            XDLQ REDRIVE s g ALL
        """)

    assert busy.server.actions == [
        f"user 'ops' at 127.0.0.1:50001 {action}"
        for action in (
            f"enqueued job {id_} in stream 's'",
            "ran job 3-0 now in stream 's'",
            "cancelled job 6-0 in stream 's'",
            "paused group 'g' of stream 's'",
            "redrove 1 of the dead letters of group 'g' of stream 's'",
        )
    ]


@pytest.mark.parametrize(
    ("rules", "args"),
    [
        ("+@consume", "RUN s g 3-0"),
        ("+@consume", "CANCEL s g 6-0"),
        ("+@all -xadd", "ADD s f v"),
        ("+@all group:s/other", "SCAN s g WAITING 0"),
    ],
)
def test_the_acl_applies(busy, rules, args):
    busy.script(f"ACL SETUSER ann on >pw ~* {rules}\nAUTH ann pw")
    assert busy.error(f"XJOB {args}").startswith("NOPERM")


def test_few_scheduled_jobs_die_behind_waiting_ones(driver, monkeypatch):
    monkeypatch.setattr(xjob_batch, "_ABOVE_HEAD_MAX", 3)
    driver.script("XADD s * n waiting")
    tickets = [driver.show("XADD s * due +60000") for _ in range(5)]
    change = f"XJOB DEADLETTER s g {' '.join(tickets)}"
    driver.chill(b"s")

    assert len(driver.show(change)) == 3
    assert "behind waiting" in driver.error(change)
    assert as_dict(driver.show("XGROUP DESCRIBE s g"))["lag"] == 1
    assert len(driver.show("XREADGROUP GROUP g w STREAMS s >")[0][1]) == 1
    assert list(map(bool, driver.show(change))) == [False] * 3 + [True] * 2
    assert driver.show("XREADGROUP GROUP g w STREAMS s >") == "(null array)"
