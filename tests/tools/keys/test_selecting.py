"""KEY and --key select the jobs of exactly one key."""

import json
import os

import pytest
from redis import ResponseError

from felixresp.client.reply_maps import named
from tests.tools.keys.conftest import STATES, Hooks

KEYS = b"c7", b"c70", b"", b"\xff\0\r\n", b"u" * 1200 + b"1", b"u" * 1200 + b"2"


@pytest.mark.parametrize("state", STATES)
def test_a_scan_takes_the_whole_key(hooks, state):
    ids = {key: hooks.add(key, state) for key in KEYS}

    for key, id_ in ids.items():
        assert hooks.scan(state, "KEY", key) == [id_]
    assert hooks.scan(state, "KEY", "c") == []
    assert hooks.scan(state, "KEY", "c7", "TASK", "other") == []


def test_a_scan_goes_on_past_nodes_without_the_key(hooks):
    ids = [hooks.add("c7" if at % 250 else "c8") for at in range(501)]

    assert hooks.scan("all", "KEY", "c8") == ids[::250]


def test_a_history_tells_a_cut_key_from_its_start(redis):
    hooks = Hooks(redis, field="key")
    keys = "c7", "c70", "", b"\xff", "u" * 1000, "u" * 1001, "€" * 333, "€" * 400
    ids = {key: hooks.add(key, "succeeded") for key in keys}

    for key, id_ in ids.items():
        assert hooks.scan("succeeded", "KEY", key) == [id_]


def test_a_history_without_the_key_field_refuses(hooks):
    hooks.add("c7", "succeeded")

    with pytest.raises(ResponseError, match="does not keep this group's key-field"):
        hooks.scan("succeeded", "KEY", "c7")


@pytest.mark.parametrize("change", ["REDRIVE", "DISCARD"])
def test_dead_letters(hooks, change):
    ids = {key: hooks.add(key, "dead") for key in KEYS}
    hooks.redis.xdel("hooks", hooks.add("c7", "dead"))

    for key, id_ in ids.items():
        (listed,) = hooks.ask("XDLQ LIST", "KEY", key)
        _, _, (scanned,) = hooks.ask("XDLQ SCAN", 0, "KEY", key)
        (reason,) = hooks.ask("XDLQ REASONS", "KEY", key)
        assert named(listed)["id"] == named(scanned)["id"] == id_
        assert named(reason)["count"] == 1
        assert hooks.ask(f"XDLQ {change}", "ALL", "KEY", key) == 1
    assert hooks.ask("XDLQ LEN") == 1


@pytest.mark.parametrize(
    "line", ["keys", "pause --yes", "jobs list", "dead list", "dead discard --yes"]
)
def test_a_group_without_keys_refuses(hooks, call, line):
    hooks.ask("XGROUP CONFIG RESET", "key-field")

    assert "needs a key-field" in call(f"{line} hooks --key c7", status=1)


@pytest.mark.parametrize(
    ("command", "state"),
    [
        ("jobs cancel --state waiting", "waiting"),
        ("jobs cancel --state suspended", "suspended"),
        ("jobs run --state scheduled", "scheduled"),
        ("jobs dead-letter", "retrying"),
        ("jobs retry", "dead"),
        ("dead redrive", "dead"),
        ("dead discard", "dead"),
    ],
)
def test_a_change_leaves_other_keys_alone(parts, call, command, state):
    key = b"-c \xff"
    flag = f"--key={os.fsdecode(key)}"
    others = [[part.add(key + b"0", state), part.add("", state)] for part in parts]
    for part in parts:
        part.add(key, state)

    assert "Key           -c \\xff\n" in call(f"{command} hooks --dry-run", flag)
    assert json.loads(call(f"{command} hooks --yes --json", flag))["done"] == 2
    assert [part.scan(state) for part in parts] == others


def test_lists_and_their_advice_keep_the_key(redis, call):
    hooks = Hooks(redis, field="key")
    for state in ("succeeded", *STATES):
        hooks.add("c7", state)
        hooks.add("c70", state)

    *jobs, advice = call("jobs list hooks --key c7 --json").splitlines()
    states = [json.loads(job)["state"] for job in jobs]
    assert sorted(states) == sorted(["finished", *STATES])  # The stream keeps all.
    assert "--state succeeded --key c7 " in advice
    assert "1 retrying job with key c7 in" in call("jobs summary hooks --key c7")
    printed = call("dead list hooks --key c7 --text gone")
    assert printed.startswith("Dead letters of hooks workers with key c7\n")
    assert "--key c7 --reason-contains gone" in printed
    assert "their reason" not in call("dead list hooks --key c8 --text gone")
    assert "name that queue" in call("dead list --key c7", status=1)
