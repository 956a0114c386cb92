"""``felixresp dead`` on a real server, from scripts and in a terminal."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from unittest.mock import ANY

import pytest
from redis import Redis

from tests.cli.calls import Calls
from tests.docs.support.rules import printed
from tests.support.server_process import HOST, ServerProcess
from tests.tools.web.jobs import bury

pytestmark = pytest.mark.slow(everywhere=True)

HOSTILE = "\x1b[2J\u202eevil\x07"
SHOWN = r"\x1b[2J\u202eevil\x07"
PICTURE = b"\x89PNG\r\n"


class Queue:
    """A stream with a group whose entries die when they are told to."""

    def __init__(self, client: Redis) -> None:
        self.client = client
        client.flushall()
        client.xgroup_create("mail", "senders", 0, mkstream=True)
        self.ask("XGROUP CONFIG SET mail senders max-attempts 1")

    def ask(self, command: str, *words: object) -> object:
        return self.client.execute_command(*command.split(), *words)

    def kill(self, reason: str, mode: str = "FAIL", **fields: str | bytes) -> str:
        """The new entry's ID."""
        id_ = self.client.xadd("mail", fields or {"to": "ann"})
        self.client.xreadgroup("senders", "w-1", {"mail": ">"}, 1)
        assert self.ask(f"XNACK mail senders {mode} IDS 1", id_, "REASON", reason) == 1
        return str(id_.decode())

    def dead(self) -> Sequence[str]:
        letters = self.client.execute_command("XDLQ", "LIST", "mail", "senders")
        return [letter[1].decode() for letter in letters]


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Redis]:
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as server:
        yield Redis(HOST, server.port, protocol=2)


@pytest.fixture
def queue(client: Redis) -> Queue:
    return Queue(client)


@pytest.fixture
def call(client: Redis) -> Calls:
    return Calls(f"redis://{HOST}:{client.connection_pool.connection_kwargs['port']}")


def test_a_list_has_reasons_and_then_letters(queue: Queue, call: Calls) -> None:
    first = queue.kill("timeout", to="ann")
    second = queue.kill(HOSTILE, "FATAL", body=HOSTILE, picture=PICTURE)

    title, _, reasons, *rest = call.lines("dead", "list", "mail")

    assert title == "2 dead letters of mail senders"
    assert reasons.split() == ["Count", "Last", "Cause", "Pattern", "Reason"]
    assert rest[0].split()[4:] == ["failed", "permanently", ANY, SHOWN]
    assert rest[1].split()[4:] == ["attempts", "exhausted", ANY, "timeout"]
    assert rest[4].split()[0] == second
    assert rest[4].endswith(f"body={SHOWN} picture=89 50 4e 47 0d 0a (6 bytes)")
    assert rest[5].split()[0] == first
    assert rest[5].endswith("to=ann")


@pytest.mark.slow
def test_numbers_are_true_with_more_reasons_than_the_server_tells(
    queue: Queue, call: Calls
) -> None:
    names = ["".join(chr(ord("g") + int(x)) for x in str(n)) for n in range(1005)]
    for part in names[:1000], names[1000:]:  # XPOLL returns at most 1,000.
        bury(queue.client, "mail", "senders", [f"no order {name}" for name in part])

    lines = call.lines("dead", "list", "mail")
    chosen = call.lines("dead", "list", "mail", "--reason", "no")

    assert lines[0] == "1,005 dead letters of mail senders"
    assert "and at least 990 more reasons" in lines
    assert chosen[0] == "At least 1,000 dead letters of mail senders"


@pytest.mark.parametrize(
    ("filters", "found"),
    [
        (["--reason", "time"], ["a", "b"]),
        (["--reason-is", "timeout"], ["a"]),
        (["--cause", "consumer"], ["c"]),
        (["--text", "bob"], ["b"]),
        (["--since", "1h"], ["a", "b", "c"]),
        (["--until", "1h"], []),
        (["--since", "2100-01-01T00:00"], []),
        (["--count", "1"], ["c"]),
        (["--count", "1", "--all"], ["a", "b", "c"]),
    ],
)
def test_filters(
    queue: Queue, call: Calls, filters: Sequence[str], found: Sequence[str]
) -> None:
    names = {
        queue.kill("timeout"): "a",
        queue.kill("timed out", to="bob"): "b",
        queue.kill("gone", "FATAL"): "c",
    }

    lines = call.lines("dead", "list", "mail", "senders", "--json", *filters)

    assert sorted(names[json.loads(line)["id"]] for line in lines) == found


@pytest.mark.parametrize("action", ["redrive", "discard"])
def test_an_empty_exact_reason_selects_the_letters_without_one(queue, call, action):
    queue.kill("")
    explained = queue.kill("timeout")

    call.lines("dead", action, "mail", "--reason-is", "", "--yes")

    assert queue.dead() == [explained]


def test_a_group_must_be_named_if_there_are_several(queue: Queue, call: Calls) -> None:
    queue.client.xgroup_create("mail", "archive\x1b", 0)

    done = call("dead", "list", "mail")

    assert done.returncode == 1
    assert done.stderr == "felixresp: name one of the groups: archive\\x1b, senders\n"


def test_an_entry_is_shown_with_its_attempts_and_fields(
    queue: Queue, call: Calls
) -> None:
    id_ = queue.kill("no disk", body='{"order":1.10}', picture=PICTURE)

    lines = call.lines("dead", "show", "mail", "senders", id_)

    assert lines[0] == f"Dead  {id_} of mail senders"
    assert "the last one, ended at" in lines[1]
    assert lines[4].split()[:2] == ["1", "w-1"]
    assert lines[4].endswith("Failed: “no disk”")
    assert lines[6:-2] == [
        "body",
        "  {",
        '    "order": 1.10',
        "  }",
        "picture  89 50 4e 47 0d 0a (6 bytes)",
    ]
    assert (
        lines[-1]
        == f"Redrive it: felixresp dead redrive mail senders {id_} --url {call.url}"
    )
    entry = call.json("dead", "show", "mail", "senders", id_)
    assert entry["fields"] == [
        ["body", '{"order":1.10}'],
        ["picture", {"hex": "89504e470d0a"}],
    ]


def test_what_dies_after_the_preview_stays(queue: Queue, call: Calls) -> None:
    """The question may stand for long."""
    ids = [queue.kill("timeout") for _ in range(5)]
    other = queue.kill("gone")

    with call.typed("dead", "redrive", "mail", "senders", "--reason", "time") as screen:
        screen.wait_for("Redrive 5 dead letters? [y/N] ")
        later = queue.kill("timeout")
        screen.press("y\n")
        assert screen.end() == 0

    assert "5 redriven." in screen.text
    assert queue.dead() == [other, later]
    assert queue.client.xreadgroup("senders", "w", {"mail": ">"})[0][1][0][0] == (
        ids[0].encode()
    )


def test_nothing_is_done_without_a_yes(queue: Queue, call: Calls) -> None:
    id_ = queue.kill("timeout")
    words = "dead", "discard", "mail", "senders"

    with call.typed(*words, "--all") as screen:
        screen.wait_for("Discard 1 dead letter? [y/N] ")
        screen.press("\n")
        assert screen.end() == 1
    assert "Nothing was changed." in screen.text
    done = call(*words, "--all")
    assert done.returncode == 1
    assert (
        done.stderr
        == "felixresp: cannot ask for confirmation: pass --yes or --dry-run\n"
    )
    assert call(*words).returncode == 1
    assert call(*words, "--all", id_, "--yes").returncode == 1
    assert call.json(*words, "--all", "--dry-run")["found"] == 1

    assert queue.dead() == [id_]


def test_entries_are_named_or_counted(queue: Queue, call: Calls) -> None:
    first, *others = [queue.kill("timeout") for _ in range(4)]
    words = "dead", "discard", "mail", "senders", "--yes"

    done = call(*words, first, first, "1-1")
    assert (done.returncode, done.stdout) == (1, "1 discarded.\n")
    assert queue.dead() == others
    assert call.lines(*words, "--all", "--limit", "2")[-1] == "2 discarded."
    assert call.lines(*words, "--all", "--limit", "0")[-1] == "0 discarded."
    assert queue.dead() == others[:1]
    queue.kill("timeout", to="bob")
    assert call.lines(*words, "--text", "bob", "--since", "1h")[-1] == "1 discarded."
    assert queue.dead() == others[:1]


def test_an_entry_that_is_gone_can_only_be_discarded(queue: Queue, call: Calls) -> None:
    gone, _ = queue.kill("timeout"), queue.kill("timeout")
    queue.client.xdel("mail", gone)
    words = "dead", "redrive", "mail", "senders", "--all"

    preview = call(*words, "--dry-run")

    assert "Redrive 1 dead letter: nothing was changed" in preview.stdout
    assert "1 dead letter can only be discarded: deleted" in preview.stderr
    redriven = call(*words, "--yes")
    assert redriven.stdout == "1 redriven.\n"
    assert redriven.stderr == preview.stderr
    assert queue.dead() == [gone]
    done = call.json("dead", "discard", "mail", "senders", "--all", "--yes")
    assert (done["found"], done["done"]) == (1, 1)


@pytest.mark.slow
def test_rights_as_the_manual_has_them(queue: Queue, call: Calls) -> None:
    """To look, and to put back."""
    id_ = queue.kill("timeout")
    calls = (
        ("queues",),
        ("explain", "mail"),
        ("dead", "list"),
        ("dead", "list", "mail", "--since", "1h"),
        ("dead", "show", "mail", "senders", id_),
    )
    change = "dead", "redrive", "mail", "senders", "--all", "--yes"
    port = call.environment["FELIXRESP_URL"].rpartition(":")[2]
    call.environment["FELIXRESP_URL"] = f"redis://ann@{HOST}:{port}"
    call.environment["FELIXRESP_PASSWORD"] = "secret"

    queue.ask("ACL SETUSER ann >secret", *printed("viewer").words)
    for words in calls:
        assert call(*words).stderr == "", words
    assert "NOPERM" in call(*change).stderr
    queue.ask("ACL SETUSER ann reset >secret", *printed("ops").words)
    assert call.lines(*change) == ["1 redriven."]


def test_names_may_be_any_bytes(queue: Queue, call: Calls) -> None:
    """And the command that is shown for them works."""
    name = b"mail\xff\x1b'"
    queue.client.rename("mail", name)

    done = call("dead", "list", name, "senders")

    assert done.stdout == "0 dead letters of mail\\xff\\x1b' senders\n"
