"""What the log says of new dead letters, and of limits that hold a group back."""

from __future__ import annotations

import pytest

from felixresp.engine.group_log import NAMED_MAX
from felixresp.engine.rates import MINUTE_MS
from tests.commands.lanes.jobs import Jobs

GROUP = "group 'g' of stream 's'"
DIED = "new dead letters; see XDLQ LIST for the reasons, or run XDOCTOR"
ONE_DIED = "1 new dead letter; see XDLQ LIST for the reason, or run XDOCTOR"
FOR_TASKS = "; redrive tasks only with felixresp dead redrive"
LONG_CLAIMS = "visibility-timeout-ms 3600000"


def test_deaths_within_the_quiet_minute_are_logged_at_its_end():
    jobs = Jobs()
    jobs.dead_letter(2)
    assert jobs.logged() == [f"{GROUP}: 2 {DIED}"]

    for _ in range(2):
        jobs.dead_letter(3)
        jobs.wait(MINUTE_MS - 1)
        jobs.dead_letter(4)
        assert jobs.logged() == []
        jobs.wait(1)
        assert jobs.logged() == [f"{GROUP}: 7 {DIED}"]

    jobs.wait(MINUTE_MS)
    assert jobs.logged() == []


def test_a_job_whose_last_claim_expires_is_logged():
    jobs = Jobs("max-attempts 1 visibility-timeout-ms 100")
    jobs.add("a")
    jobs.poll()

    jobs.wait(100)

    assert jobs.logged("dead") == [f"{GROUP}: {ONE_DIED}"]


@pytest.mark.slow(everywhere=True)
def test_many_groups_share_a_line():
    jobs, more = Jobs(), 600
    jobs.add("a", "b")
    for name in range(NAMED_MAX + more):
        jobs.script(
            f"""
            XGROUP CREATE s {name} 0
            XREADGROUP GROUP {name} w STREAMS s >
            XNACK s {name} FATAL IDS 1 1
            XNACK s {name} FATAL IDS 1 2
            """
        )
    rest = f"{more} more groups, which felixresp queues shows: {more} {DIED}"
    named = jobs.logged()
    assert len(named) == NAMED_MAX

    jobs.wait(MINUTE_MS)
    assert jobs.logged() == [rest, *named]
    jobs.keyspace.ledger.group_log.flush_all()
    assert jobs.logged() == [rest]


def test_the_shared_line_has_a_singular():
    jobs = Jobs()
    jobs.add("a")
    for name in range(NAMED_MAX + 1):
        jobs.script(
            f"""
            XGROUP CREATE s {name} 0
            XREADGROUP GROUP {name} w STREAMS s >
            XNACK s {name} FATAL IDS 1 1
            """
        )
    assert len(jobs.logged()) == NAMED_MAX

    jobs.wait(MINUTE_MS)

    assert jobs.logged() == [f"1 more group, which felixresp queues shows: {ONE_DIED}"]


def test_expired_claims_of_many_groups_share_a_line():
    jobs = Jobs()
    jobs.add("a")
    for name in range(NAMED_MAX + 5):
        jobs.script(
            f"""
            XGROUP CREATE s {name} 0
            XGROUP CONFIG SET s {name} visibility-timeout-ms 100
            XREADGROUP GROUP {name} w STREAMS s >
            """
        )

    jobs.wait(100)
    assert len(jobs.logged("claims lapsed")) == NAMED_MAX

    jobs.wait(MINUTE_MS)
    shared = "5 more groups, which felixresp queues shows: with claims that lapsed"
    assert jobs.logged() == [shared]


@pytest.mark.parametrize("rule", ["block", "keep"])
def test_a_full_dead_letter_queue_names_the_tool_for_tasks(rule):
    jobs = Jobs(f"max-dead-letters 2 dead-letters-full {rule}")

    jobs.dead_letter(3)
    jobs.poll()
    jobs.wait(MINUTE_MS)

    [line] = jobs.logged("XDLQ REDRIVE")
    assert line.endswith(FOR_TASKS)


def at_max_in_flight(jobs):
    jobs.add("a", "b", "c")
    jobs.poll()


def at_max_acked_ahead(jobs):
    jobs.add(*"abcde")
    jobs.ack(*jobs.poll(4)[2:])


def at_max_dead_letters(jobs):
    jobs.dead_letter(2)
    jobs.add("a")


def at_full_lookahead(jobs):
    jobs.configure("key-field k")
    jobs.fill([b"a"] * 3000 + [b"b"])
    jobs.poll()
    jobs.wait()


@pytest.mark.parametrize(
    ("command", "value", "reach"),
    [
        ("XGROUP CONFIG SET s g max-in-flight", 2, at_max_in_flight),
        ("XGROUP CONFIG SET s g key-field k max-in-flight", 2, at_max_in_flight),
        ("XGROUP CONFIG SET s g max-acked-ahead-ranges", 2, at_max_acked_ahead),
        ("XGROUP CONFIG SET s g max-dead-letters", 2, at_max_dead_letters),
        ("XGROUP CONFIG SET s g max-lookahead-bytes", 65536, at_full_lookahead),
        ("CONFIG SET lookahead-max-bytes", 65536, at_full_lookahead),
    ],
)
def test_a_limit_is_logged_with_the_command_that_lifts_it(command, value, reach):
    jobs = Jobs(LONG_CLAIMS)
    jobs.script(f"{command} {value}")
    reach(jobs)

    for _ in range(2):
        assert jobs.poll() == jobs.poll() == []
        [line] = jobs.logged(command.split()[-1])
        assert line.startswith(GROUP)
        assert f" {value}" in line
        jobs.wait(MINUTE_MS)

    advice = line.removesuffix(FOR_TASKS).rpartition(" with ")[2]
    jobs.script(advice.replace("NUMBER", "1000000"))
    jobs.wait(1000)
    assert jobs.poll() == [jobs.last]


def test_a_limit_that_keeps_no_job_waiting_is_not_logged():
    jobs = Jobs("max-in-flight 1")
    jobs.add("a")
    jobs.poll()

    assert jobs.poll(options="CLAIM 1000") == jobs.logged("held back") == []


def test_the_command_quotes_names_and_says_the_database():
    jobs, name = Jobs(), b'a "b"\n\xff'
    jobs.script("CONFIG SET group-max-in-flight 1\nSELECT 3")
    jobs.script("XADD s * f v\nXADD s * f v")
    jobs.run([b"XGROUP", b"CREATE", b"s", name, b"0"])
    for _ in range(2):
        jobs.run([b"XPOLL", b"s", name, b"w"])

    [line] = jobs.logged()
    assert line.endswith(r's "a \x22b\x22\x0a\xff" max-in-flight NUMBER in database 3')
