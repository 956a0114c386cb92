"""XJOB FINISH records the jobs that it finishes, in a stream that is no queue."""

from __future__ import annotations

import pytest

from felixresp.commands.ports import PortKind
from felixresp.protocol.reply import OK
from tests.commands.admission.test_backpressure import transaction
from tests.commands.admission.test_early_expiry import store

HISTORY = "{s}:felixresp-history"


@pytest.fixture(autouse=True)
def _six_running_jobs(driver):
    driver.run("CONFIG SET stream-node-max-entries 2")
    for number in range(1, 7):
        driver.script(f"XADD s {number} task send id job{number} args [1] other x")
    driver.script("XGROUP CREATE s g 0\nXPOLL s g c COUNT 6 CANCELLABLE")


def finish(*numbers, maxlen=100):
    jobs = " ".join(f"{number}-0 sent render" for number in numbers)
    return f"XJOB FINISH s g {HISTORY} {maxlen} {jobs}"


def records(driver):
    entries = driver.show(f"XRANGE {HISTORY} - +")
    return [dict(zip(each[::2], each[1::2], strict=True)) for _, each in entries]


def recorded(driver):
    return [int(each["entry"].removesuffix("-0")) for each in records(driver)]


def test_a_record_has_the_call_and_its_outcome(driver):
    driver.script("XNACK s g FAIL IDS 1 1-0 DELAY 0\nXPOLL s g c")

    assert driver.show(finish(1)) == [1, None]

    assert records(driver) == [
        {
            "task": "send", "args": "[1]", "id": "job1", "entry": "1-0",
            "attempts": "2", "delivered": str(driver.wall_ms), "result": "sent",
            "steps": "render",
        }
    ]  # fmt: skip
    assert driver.show("XPENDING s g")[0] == 5


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("redrives", [1, 2])
def test_a_record_counts_the_redrives(driver, redrives, is_late):
    driver.script("XGROUP CONFIG SET s g max-attempts 1")
    for _ in range(redrives):
        driver.script("XNACK s g FAIL IDS 1 1-0\nXDLQ REDRIVE s g 1-0\nXPOLL s g c")
    if is_late:
        driver.script("XNACK s g FAIL IDS 1 1-0")

    driver.script(finish(1))

    (record,) = records(driver)
    assert (record["attempts"], record["redriven"]) == ("1", str(redrives))


def test_long_values_are_cut_between_characters(driver):
    driver.script(f"XADD s 7 id_prefix cron- args {'€' * 400}\nXPOLL s g c")

    driver.script(f"XJOB FINISH s g {HISTORY} 9 7 {'r' * 1001} {'s' * 1000}")

    (record,) = records(driver)
    assert record["args"] == driver.show(f"ECHO {'€' * 333}")
    assert (record["result"], record["steps"]) == ("r" * 1000, "s" * 1000)
    assert (record["id"], record["cut"]) == ("cron-7-0", "args result")


@pytest.mark.parametrize("mode", ["lease", "redis"])
def test_a_resend_gives_no_twin_and_reads_no_entry(driver, mode):
    driver.script(f"XGROUP CONFIG SET s g mode {mode}\nXADD s 7 task waits")
    assert driver.show(finish(2, 1, 2, 7, 8)) == [2, None]
    driver.chill(b"s")

    assert (driver.show(finish(1, 2)), driver.changes) == ([0, None], [])

    assert driver.server.loaded == []
    assert sorted(recorded(driver)) == [1, 2]


@pytest.mark.parametrize(
    ("lines", "finished"),
    [
        ("XJOB REVOKE s g 1-0", 1),
        ("XNACK s g SILENT IDS 1 1-0\nXJOB CANCEL s g 1-0", 0),
        ("XDEL s 1-0", 1),
        ("XTRIM s MAXLEN 0", 1),
        ("XGROUP DESTROY s g", 0),
        ("DEL s", 0),
    ],
)
def test_a_cancelled_or_deleted_job_gets_no_record(driver, lines, finished):
    driver.script(lines)

    assert driver.show(finish(1)) == [finished, None]
    assert driver.show(f"EXISTS {HISTORY}") == 0


@pytest.mark.parametrize(
    ("how", "rule", "finished"),
    [("FAIL", "-xdlq|discard", 1), ("FATAL", "-xdlq|discard", 0), ("FATAL", "", 1)],
)
def test_a_late_ack_of_a_dead_letter(driver, how, rule, finished):
    driver.script(f"XGROUP CONFIG SET s g max-attempts 1\nXNACK s g {how} IDS 1 1-0")
    driver.script(f"ACL SETUSER default {rule}")

    assert driver.show(finish(1)) == [finished, None]
    assert driver.show(finish(1)) == [0, None]

    assert [each["attempts"] for each in records(driver)] == ["1"] * finished
    assert driver.show("XDLQ LEN s g") == 1 - finished


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("CONFIG SET maxmemory 1", "OOM"),
        ("PING", "MISCONF"),
        (f"SET {HISTORY} text", "WRONGTYPE"),
        (f"XADD {HISTORY} {2**64 - 1}-{2**64 - 1} f v", "ERR The stream has exhausted"),
    ],
)
def test_result_and_ack_go_without_a_refused_record(driver, line, reason):
    driver.script(line)
    driver.server.space.full = reason == "MISCONF"
    before = driver.run(f"DUMP {HISTORY}")

    alone = driver.run(finish(1))
    together = transaction(driver, "SET {s}:result:job2 sent EX 60", finish(2))

    assert together == [OK, alone]
    assert alone[0] == 1
    assert alone[1].decode().startswith(reason)
    assert driver.show("XPENDING s g")[0] == 4
    assert driver.run(f"DUMP {HISTORY}") == before


def test_results_expire_early_to_make_room_for_records(driver):
    for number in range(100):
        store(driver, f"{{s}}:result:{number}")
    limit = driver.keyspace.data_bytes - 1
    driver.script(f"CONFIG SET maxmemory {limit} maxmemory-expire-results yes")

    assert driver.show(finish(1)) == [1, None]
    result = f"SET {{s}}:result:job2 {'r' * 5000} EX 60"
    assert transaction(driver, result, finish(2)) == [OK, [1, None]]


def test_evicted_jobs_are_recorded_and_evicted_records_trimmed(driver):
    driver.chill(b"s")
    driver.script(finish(1, 2, 3, 4, 5))
    driver.chill(HISTORY.encode())

    assert driver.show(finish(6, maxlen=3)) == [1, None]
    assert recorded(driver) == [4, 5, 6]


@pytest.mark.parametrize(("node_entries", "left"), [(100, 551), (10_500, 51)])
def test_a_long_history_shrinks_in_steps_of_whole_nodes(driver, node_entries, left):
    driver.script(f"CONFIG SET stream-node-max-entries {node_entries}")
    driver.script("CONFIG SET stream-node-max-bytes 0")
    history = driver.keyspace.create_stream(0, HISTORY.encode())
    for _ in range(10_550):
        history.append_next(1, [b"f", b"v"])

    driver.script(finish(1, maxlen=1))

    assert history.length == left


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("XJOB FINISH s g s 9 1-0 r s", "must be the history"),
        ("XJOB FINISH text g {text}:felixresp-history 9 1-0 r s", "WRONGTYPE"),
        (finish(1, maxlen=0), "positive"),
        (finish(1, maxlen="all"), "positive"),
        (finish(1, "two"), "Invalid stream ID"),
        (finish(1) + " 2-0", "wrong number of arguments"),
        pytest.param(finish(*range(1001)), "at most 1000", id="too many"),
    ],
)
def test_an_error_changes_nothing(driver, line, error):
    driver.run("SET text v")

    assert error in driver.error(line)
    assert driver.changes == []


@pytest.mark.parametrize(
    ("rules", "refused"),
    [
        (f"+@consume +xadd ~s %W~{HISTORY} group:s/g", ""),
        (f"+xjob|finish ~s '(+xadd ~{HISTORY})'", ""),
        ("+@consume ~*", "'xadd' command"),
        ("+xadd +xack ~*", "'xjob|finish' command"),
        (f"+@consume +xadd ~s %R~{HISTORY}", "key"),
        (f"+@consume +xadd %W~s ~{HISTORY}", "key"),
        ("+@consume +xadd ~* group:s/other", "group"),
    ],
)
def test_ack_and_record_need_their_rights(driver, rules, refused):
    driver.script(f"ACL SETUSER worker on nopass {rules}\nAUTH worker x")

    reply = str(driver.show(finish(1)))

    assert reply.startswith("!NOPERM") == bool(refused)
    assert refused in reply


def test_history_and_names_are_in_the_slot_of_their_stream(driver):
    driver.client.port_kind = PortKind.CLUSTER
    driver.client.choose_path()

    assert driver.show(finish(1)) == [1, None]
    assert driver.show("XADDONCE s:{3} s:{3}:once:a 9 n 1 f v") == "1-0 n"


def test_the_servers_defaults_for_queues_do_not_apply(driver):
    driver.script("""
        CONFIG SET stream-retention queue stream-max-backlog 1
        CONFIG SET stream-due-field result stream-unique-field task
    """)

    assert driver.show(finish(1, 2, 3)) == [3, None]
    assert driver.show(f"XTRIM {HISTORY} MAXLEN 0") == 3


@pytest.mark.parametrize(
    "line",
    [
        "XOVERVIEW",
        "XOVERVIEW HOUR",
        "XOVERVIEW MATCH *history",
        f"XOVERVIEW MATCH {HISTORY}",
        "XOVERVIEW DATABASES",
        "XTASKS",
        "XWORKERS LIST",
    ],
)
def test_a_report_is_the_same_without_the_history(driver, line):
    driver.script(finish(1, 2))
    select = f"SELECT {int('DATABASES' in line)}"
    driver.script(f"{select}\n{line}")
    report = driver.show(line)

    driver.script(f"SELECT 0\nDEL {HISTORY}\n{select}")

    assert driver.show(line) == report


def test_xfind_takes_no_record_for_a_waiting_job(driver):
    driver.script(finish(1))
    ((record_id, _),) = driver.show(f"XRANGE {HISTORY} - +")

    for id_ in ("job1", record_id):
        driver.script(f"XFIND {id_}")
        assert "'waiting'" not in str(driver.show(f"XFIND {id_}"))


@pytest.mark.parametrize("line", ["RENAME {} other", "XGROUP CREATE {} export 0"])
def test_another_name_or_a_group_makes_it_a_queue(driver, line):
    driver.script(f"{finish(1)}\n{line.format(HISTORY)}")

    assert driver.show("XOVERVIEW")[2:4] == ["streams", 2]


def test_the_id_zero_creates_an_empty_history(driver):
    assert driver.show(finish(99)) == [0, None]
    assert driver.show(f"EXISTS {HISTORY}") == 0

    assert driver.show(finish(0)) == [0, None]

    assert driver.show(f"EXISTS {HISTORY}") == 1
    assert records(driver) == []
    driver.script(f"{finish(1, 2)}\n{finish(0, maxlen=1)}")
    assert recorded(driver) == [1, 2]
