"""XDOCTOR finds what is stuck, and its commands mend it when they are pasted."""

from __future__ import annotations

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from felixresp.commands.context import Unfinished
from felixresp.diagnosis.states import LABELS
from felixresp.protocol.parser import Parser
from felixresp.protocol.reply import Error, Simple
from tests.commands.clock import ClockedDriver

MINUTE_MS, HOUR_MS = 60_000, 3_600_000
_COMMAND = re.compile(r"[^:]+: ((?:X[A-Z]+|LINDEX) .*)")


class Terminal(ClockedDriver):
    def __init__(self, resp: int = 2) -> None:
        super().__init__()
        self.driver.client.resp = resp

    def send(self, *words: str | bytes):
        request = [word.encode() if isinstance(word, str) else word for word in words]
        answer = self.driver.run(request)
        while isinstance(answer, Unfinished):
            answer = answer.resume(self.driver.context())
        return answer

    def type(self, lines: str):
        """Inline commands have the quotes and escapes of redis-cli."""
        for request in Parser(self.driver.settings).feed(f"{lines}\n".encode()):
            answer = self.send(*request)
            assert not isinstance(answer, Error), (request, answer)
        return answer

    def doctor(self, *names: str | bytes) -> list[str]:
        return text_of(self.send("XDOCTOR", *names))

    def paste(self, lines: list[str], start: str):
        return self.type(next(one for one in commands(lines) if one.startswith(start)))

    def follow(self) -> list[str]:
        return text_of(self.paste(self.doctor(), "XDOCTOR"))

    def queue(self, key: str = "mail", jobs: int = 3, settings: str = "") -> None:
        self.type(f"XGROUP CREATE {key} workers 0 MKSTREAM")
        if settings:
            self.type(f"XGROUP CONFIG SET {key} workers {settings}")
        for number in range(1, jobs + 1):
            self.type(f"XADD {key} {self.driver.wall_ms}-{number} to ann")

    def poll(self, key: str = "mail", count: int = 1) -> list[str]:
        jobs = self.driver.show(f"XPOLL {key} workers alice COUNT {count}")
        return [job[0] for job in jobs or ()]

    def fail(self, how: str, key: str = "mail") -> None:
        (id_,) = self.poll(key)
        self.type(f"XNACK {key} workers {how.format(id_)}")


def text_of(reply) -> list[str]:
    assert all(isinstance(line, Simple) for line in reply), reply
    return [line.text.decode() for line in reply]


def commands(lines: list[str]) -> list[str]:
    return [found[1] for line in lines if (found := _COMMAND.fullmatch(line))]


@pytest.fixture(params=[2, 3])
def cli(request):
    return Terminal(request.param)


def test_an_empty_and_a_healthy_server(cli):
    assert cli.doctor()[0] == "No queues in this database"
    assert cli.paste(cli.doctor(), "XOVERVIEW DATABASES")
    cli.queue(jobs=0)
    cli.queue("images", jobs=0)

    assert cli.doctor() == ["All 2 queues are healthy"]


def test_a_queue_without_a_worker(cli):
    cli.queue()
    assert "No worker is connected" in "".join(cli.follow())

    cli.advance(2 * MINUTE_MS)

    headline, title, *_ = cli.doctor()
    assert headline == "1 queue needs attention"
    assert title == f"{LABELS['unread']}: mail workers (3 waiting, 0 workers)"
    assert "No worker has polled" in "".join(cli.follow())


def test_a_paused_group_is_resumed(cli):
    cli.queue()
    cli.type("XGROUP PAUSE mail workers")

    cli.paste(cli.doctor(), "XGROUP")

    assert cli.poll()


def test_dead_letters_show_their_reason_and_are_redriven(cli):
    cli.queue(jobs=1)
    cli.fail("FATAL IDS 1 {} REASON 'ValueError: no address'")
    assert cli.doctor()[1].startswith(LABELS["dying"])
    cli.advance(2 * HOUR_MS)
    assert cli.doctor()[0] == "1 queue, with 1 dead letter"

    lines = cli.follow()
    cli.paste(lines, "XDLQ REDRIVE")

    assert "ValueError: no address" in "".join(lines)
    assert cli.poll()


def test_a_full_max_in_flight_is_raised(cli):
    cli.queue(settings="max-in-flight 2")
    cli.poll(count=2)
    assert cli.poll() == []
    assert cli.doctor()[1].startswith(LABELS["cap"])

    cli.paste(cli.follow(), "XGROUP CONFIG SET")

    assert cli.poll()


@pytest.mark.parametrize("failures", [1, 2])
def test_a_failing_job_is_taken_from_its_key(cli, failures):
    cli.queue(settings="key-field to")
    for delay_ms in (0, HOUR_MS)[-failures:]:
        cli.fail(f"FAIL IDS 1 {{}} DELAY {delay_ms} REASON 'KeyError: 7'")
    assert cli.poll() == []

    lines = cli.follow()
    cli.paste(lines, "XJOB DEADLETTER")

    assert "Its key is ann" in "".join(lines)
    assert "KeyError: 7" in "".join(lines)
    assert cli.poll() == [f"{cli.began_ms}-2"]


def test_a_blocked_key_is_found_beside_a_busier_queue_and_an_older_job(cli):
    cli.queue("busy", jobs=50)
    cli.poll("busy")
    cli.queue("paused")
    cli.type("XGROUP PAUSE paused workers\nXADD mail 1-0 to bob")
    cli.queue(settings="key-field to")
    assert cli.poll() == ["1-0"]
    cli.fail(f"FAIL IDS 1 {{}} DELAY {HOUR_MS}")

    lines = cli.follow()

    assert "XGROUP RETRIES 'mail' 'workers'" in commands(lines)
    assert "XJOB DEADLETTER" in lines[-1]


def test_a_stream_whose_worker_has_never_started_is_named(cli):
    cli.type("XADD mail * to ann")

    assert "start a worker" in cli.follow()[1]


def test_the_next_due_time_is_that_of_a_job_or_of_a_cron_schedule(cli):
    cli.queue(jobs=0)
    cli.type(f"XCFGSET mail DUE-FIELD due\nXADD mail * due +{2 * HOUR_MS}")
    assert cli.doctor("mail")[-1] == "1 scheduled job; the next is due in 2 h."

    cli.type("XCRON SET mail often '* * * * *' FIELDS to ann")

    counts, _, wait = cli.doctor("mail")[-1].partition("; the next is due in ")
    assert counts == "1 scheduled job and 1 cron schedule"
    assert "h" not in wait


def test_a_second_troubled_group_is_not_hidden(cli):
    cli.queue()
    cli.fail("FATAL IDS 1 {}")
    cli.type("XGROUP CREATE mail audit 0\nXGROUP PAUSE mail audit")

    assert "XGROUP RESUME 'mail' 'audit'" in commands(cli.follow())


TROUBLES = {
    "full": ("max-dead-letters 1 dead-letters-full block", "FATAL IDS 1 {}"),
    "overfull": ("max-dead-letters 1 dead-letters-full keep", "FATAL IDS 1 {}"),
    "breaker": ("breaker '1 3600000'", "FAIL IDS 1 {}"),
    "overdue": ("overdue-ms 1000 visibility-timeout-ms 3600000", ""),
    "runs": ("rate '1 3600000'", "FAIL IDS 1 {} DELAY 3600000"),
}


@pytest.mark.parametrize("state", TROUBLES)
def test_every_offered_command_is_accepted(cli, state):
    settings, failure = TROUBLES[state]
    cli.queue(settings=settings)
    if failure:
        cli.fail(failure)
    else:
        cli.poll()
    if state == "overfull":
        cli.fail(failure)
    cli.advance(5000)

    lines = cli.doctor("mail")

    assert lines[0].startswith(f"{LABELS[state]}: mail workers")
    assert commands(lines)
    for command in commands(lines):
        cli.type(command)


def test_a_task_queue_without_a_group_and_an_unconsumed_list(cli):
    cli.type("XADD mail * task shop.send id 1 args [1]\nXADD log * event login")
    cli.type("RPUSH rq:queue:default" + " job" * 10)
    cli.advance(2 * MINUTE_MS)

    lines = cli.doctor()

    assert lines[0] == "2 of 3 queues need attention"
    assert lines[1] == "Not consumed: rq:queue:default (10 waiting)"
    assert lines[4] == "No group: mail (1 waiting)"
    assert commands(lines)[-1] == "XDOCTOR 'log'"
    assert cli.doctor("rq:queue:default") == lines[1:4]
    assert cli.doctor("log")[0].startswith("No group: log")
    assert all(map(cli.type, commands(lines)))


def test_many_queues_take_25_lines_and_the_worst_come_first():
    cli = Terminal()
    for number in range(1, 41):
        cli.queue(f"q{number}", jobs=number)
        cli.type(f"XGROUP PAUSE q{number} workers")
    cli.type("CONFIG SET maxmemory 1")

    lines = cli.doctor()

    assert len(lines) <= 25
    assert lines[0] == "40 of 40 queues need attention"
    assert lines[1].startswith("Memory is full")
    assert re.findall(r"Paused: q(\d+)", "".join(lines)) == [
        str(number) for number in range(40, 33, -1)
    ]
    assert lines[-1].startswith("33 more")


def test_partitions_are_one_queue_and_the_command_names_the_stream(cli):
    for number in range(3):
        cli.queue(f"mail:{{{number}}}")
    cli.type("XGROUP PAUSE mail:{1} workers")

    lines = cli.doctor()

    assert lines[1].startswith("Partly paused: mail workers (9 waiting")
    assert commands(lines) == ["XGROUP RESUME 'mail:{1}' 'workers'"]
    assert cli.doctor("mail")[0].startswith("Paused: mail:{1} workers (3 waiting")

    cli.type("XGROUP PAUSE mail:{2} workers")
    assert cli.doctor()[2].startswith("    In 2 of 3 partitions")
    assert len(commands(cli.follow())) == 2


@pytest.mark.parametrize("keys", [["mail"], ["mail:{0}", "mail:{1}", "mail:{2}"]])
def test_many_retrying_jobs_are_a_failing_queue_in_both_views(cli, keys):
    for key in keys:
        cli.queue(key, jobs=12 // len(keys))
        for _ in range(12 // len(keys)):
            cli.fail(f"FAIL IDS 1 {{}} DELAY {HOUR_MS}", key)

    _, title, reason, _ = cli.doctor()

    assert title.startswith(f"{LABELS['failing']}: mail workers (12 retrying")
    assert "12 jobs" in reason
    assert cli.follow()[0].startswith(LABELS["failing"])


def test_one_group_of_very_many_and_a_missing_one(cli):
    for number in range(30):
        cli.type(f"XGROUP CREATE mail g{number:02} 0 MKSTREAM")

    assert cli.doctor("mail")[-1].startswith("10 more groups")
    assert cli.doctor("mail", "g03")[0].startswith("Idle: mail g03")
    assert cli.paste(cli.doctor("mail", "g29"), "XGROUP DESCRIBE")
    assert "no group nobody" in cli.doctor("mail", "nobody")[0]
    assert "no queue m*" in cli.doctor("m*")[0]
    assert b"wrong number" in cli.send("XDOCTOR", "mail", "g03", "more").text


def test_a_user_sees_only_what_the_two_commands_show(cli):
    for key in ("mail", "secret"):
        cli.queue(key)
        cli.fail(f"FAIL IDS 1 {{}} DELAY {HOUR_MS} REASON private", key)
    cli.type("XGROUP CREATE mail hidden 0\nXGROUP PAUSE mail hidden")
    cli.type("XGROUP PAUSE secret workers")
    cli.type(
        "ACL SETUSER ann on nopass ~mail group:*/workers +xdoctor +acl\nAUTH ann x"
    )
    assert b"+xoverview" in cli.send("XDOCTOR").text

    cli.type("ACL SETUSER ann +xoverview")
    said = "".join([*cli.doctor(), *cli.doctor("mail")])
    assert not re.search("secret|hidden|private", said)
    assert "no queue" in cli.doctor("secret")[0]
    assert "no group" in cli.doctor("mail", "hidden")[0]

    cli.type("ACL SETUSER ann +xexplain")
    assert "private" in "".join(cli.doctor("mail"))


_PARTS = "\r\n", "\x1b[2J", "'", '"', "\\", "$(id)", "{a}", "*", " ", "ü", "\u202e", "a"
_NAMES = st.binary(max_size=20) | st.lists(st.sampled_from(_PARTS), max_size=8).map(
    lambda parts: "".join(parts).encode()
)


@pytest.mark.slow(everywhere=True)
@given(_NAMES, _NAMES, _NAMES)
def test_any_name_stays_in_its_line_and_is_whole_in_a_command(key, group, text):
    cli = Terminal()
    cli.send("XGROUP", "CREATE", key, group, "0", "MKSTREAM")
    cli.send("XGROUP", "CONFIG", "SET", key, group, "key-field", "to")
    for id_ in ("1-0", "2-0"):
        cli.send("XADD", key, id_, "to", text)
    cli.send(
        "XREADGROUP", "GROUP", group, text + b"w", "COUNT", "1", "STREAMS", key, ">"
    )
    cli.send("XNACK", key, group, "FAIL", "IDS", "1", "1-0", "REASON", text)
    cli.send("XGROUP", "PAUSE", key, group)

    lines = cli.doctor()

    assert "".join([*lines, *cli.doctor(key, group)]).isprintable()
    cli.paste(lines, "XGROUP RESUME")
    assert not cli.doctor(key)[0].startswith(LABELS["paused"])


@pytest.mark.parametrize("key", [b"k" * 5000, b"\xff" * 1500])
def test_a_command_with_too_long_a_name_is_left_out(cli, key):
    cli.send("XGROUP", "CREATE", key, "workers", "0", "MKSTREAM")
    cli.send("XADD", key, "*", "to", "ann")
    cli.send("XGROUP", "PAUSE", key, "workers")

    lines = [*cli.doctor(), *cli.doctor(key)]

    assert commands(lines) == []
    assert max(map(len, lines)) < 200


@pytest.mark.parametrize("command", ["XGROUP", "XINFO"])
def test_help_leads_to_it(cli, command):
    assert "XDOCTOR" in text_of(cli.send(command, "HELP"))[-1]
