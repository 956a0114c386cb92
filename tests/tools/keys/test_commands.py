"""``felixresp keys``, and ``pause`` and ``resume`` with ``--key``."""

import json
import shlex

import pytest

from felixresp.tools.display.keys import PARTIAL
from tests.tools.keys.conftest import Hooks


def listed(call, flags=""):
    return json.loads(call(f"keys hooks --json {flags}"))


def backlogs(call, flags=""):
    found = listed(call, flags)
    return found["keys"], [(row["key"], row["waiting"]) for row in found["rows"]]


def test_the_partitions_make_one_list(parts, call):
    for part, keys in zip(parts, ("aaacc", "bbbbd"), strict=True):
        part.add(keys[0], "retrying")
        for key in keys:
            part.add(key)
    for key in "abz":
        call(f"pause hooks --yes --key {key}")

    assert backlogs(call) == (5, [("b", 4), ("a", 3), ("c", 2), ("d", 1), ("z", 0)])
    assert backlogs(call, "--count 1") == (5, [("b", 4)])
    assert backlogs(call, "--paused --count 2") == (3, [("b", 4), ("a", 3)])
    assert backlogs(call, "--failing") == (2, [("b", 4), ("a", 3)])
    assert backlogs(call, "--key d") == (1, [("d", 1)])
    assert "and 4 more: raise --count" in call("keys hooks --count 1")
    for flags in ("", "--failing", "--count 1"):
        found = listed(call, flags)
        assert found["exact"]
        assert not any(row["partly_paused"] for row in found["rows"])


def test_keys_that_span_partitions_are_added_up(parts, call):
    for part, keys in zip(parts, ("aaabbc", "aaaccb"), strict=True):
        for key in keys:
            part.add(key)

    assert backlogs(call) == (3, [("a", 6), ("b", 3), ("c", 3)])
    assert PARTIAL not in call("keys hooks")
    assert PARTIAL in call("keys hooks --count 2")


@pytest.mark.slow
def test_counts_beyond_the_look_ahead_are_partial(hooks, call):
    hooks.ask("XGROUP CONFIG SET", "max-lookahead-bytes", 65536)
    for at in range(3000):
        hooks.add(at)

    assert PARTIAL in call("keys hooks")
    assert listed(call)["exact"] is False


def test_the_table_says_what_each_key_waits_for(hooks, call):
    hooks.ask("XGROUP CONFIG SET", "key-max-in-flight", 1)
    hooks.ask("XGROUP LIMITKEY", "a", "INFLIGHT", 2)
    for key, state in (("a", "running"), ("a", "running"), ("b", "retrying")):
        hooks.add(key, state)
    for key in ("a", "b", b"c\0\x1b\xff"):
        hooks.add(key)
    hooks.ask("XGROUP PAUSEKEY", b"c\0\x1b\xff")

    printed = call("keys hooks")

    assert [" ".join(line.split()) for line in printed.splitlines()[3:6]] == [
        "a 1 2 0 0 In-flight limit 2 in flight",
        "b 1 0 1 0 Retry backoff 1 down",
        r"c\x00\x1b\xff 1 0 0 0 Paused",
    ]
    assert "felixresp resume" not in printed  # No shell could pass that key.
    assert backlogs(call, "--paused") == (1, [({"hex": "63001bff"}, 1)])


def test_a_space_tells_keys_apart(hooks, call):
    hooks.add("c7 ")

    assert call("keys hooks").splitlines()[3].startswith(r"c7\x20 ")


@pytest.mark.parametrize("key", ["c7", "-c 7'", " ", "redis://c7"])
def test_the_advised_commands_pause_and_resume(parts, call, key):
    def follow_advice():
        advice = call("keys hooks").splitlines()[-1].partition(": felixresp ")[2]
        return call(*shlex.split(advice), typed="y\n")

    ids = [part.add(key) for part in parts]

    assert follow_advice().startswith(f"Pause key {key} of hooks workers? ")
    assert not any(part.ask("XPOLL", "w") for part in parts)
    assert follow_advice().endswith(f"Key {key} of hooks workers is resumed.\n")
    assert [part.ask("XPOLL", "w")[0][0] for part in parts] == ids


def test_a_key_that_is_too_long_to_pause_is_not_advised(hooks, call):
    for key in ("u" * 1500, "u" * 1500, "c7"):
        hooks.add(key)

    assert "felixresp pause hooks workers --key c7 " in call("keys hooks")


@pytest.mark.usefixtures("parts")
def test_a_longer_pause_stands(call):
    pause = "pause hooks --key c7 --yes"
    assert "was not paused." in call("resume hooks --key c7 --yes")
    assert "is paused until " in call(f"{pause} --for 1h")
    longer = json.loads(call(f"{pause} --for 2h --json"))
    assert (longer["job_key"], longer["changed"]) == ("c7", True)
    assert longer["paused_until"] == listed(call)["rows"][0]["paused_until"] > 0
    assert json.loads(call(f"{pause} --for 10m --json")) == longer | {"changed": False}
    assert "Paused until " in call("keys hooks")
    assert call(pause) == "Key c7 of hooks workers is paused.\n"
    assert "was already paused until it is resumed." in call(f"{pause} --for 10m")


def test_mistakes_pause_nothing(hooks, call):
    id_ = hooks.add("c7")

    for flags in (
        "--for 10m",
        *(f"--key c7 --for={t}" for t in ("", 10, "0s", "99999d")),
    ):
        with pytest.raises(SystemExit, match="2"):
            call(f"pause hooks --yes {flags}")
    assert "for 10 min?" in call("pause hooks --key c7 --for 10m", typed="n", status=1)
    assert "1 to 1000 bytes" in call(f"keys hooks --key={'k' * 1001}", status=1)
    assert "--count must be" in call("keys hooks --count 1001", status=1)
    assert hooks.ask("XPOLL", "w")[0][0] == id_


@pytest.mark.usefixtures("parts")
def test_a_resume_names_the_pauses_that_are_left(call):
    for flags in ("", "--key a", "--key b"):
        call(f"pause hooks --yes {flags}")

    assert "The group itself is paused" in call("resume hooks --key a --yes")
    assert "1 key stays paused: felixresp keys" in call("resume hooks --yes")


def test_a_pause_that_misses_a_partition_says_so(redis, parts, call):
    parts[1].ask("XGROUP CONFIG RESET", "key-field")
    assert "only 1 of 2 partitions" in call("pause hooks --key c7 --yes", status=1)

    Hooks(redis, "hooks:{2}")
    parts[1].ask("XGROUP CONFIG SET", "key-field", "customer")
    assert "Paused in some partitions" in call("keys hooks --paused")


@pytest.mark.usefixtures("hooks")
def test_a_user_learns_the_missing_rule(redis, server, call):
    rules = "reset on >pw ~* +@all -xgroup|keys -xgroup|resumekey"
    redis.execute_command("ACL", "SETUSER", "ops", *rules.split())
    url = server.url.replace("://", "://ops:pw@")

    assert "add +xgroup|keys " in call("keys hooks", url, status=1)
    assert "add +xgroup|resumekey " in call("resume hooks --key a --yes", url, status=1)
    assert "for at least 1 h." in call("pause hooks --key a --for 1h --yes", url)
