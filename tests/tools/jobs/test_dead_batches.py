"""Dead letters are changed in batches, and the result accounts for each of them."""

import json
import signal

import pytest

from felixresp.client.errors import FatalError
from felixresp.tools.queries.bulk import action, dead_letters
from felixresp.tools.queries.connection import Client
from tests.support.waiting import until
from tests.tools.web.jobs import bury

KEYS = "mail:{0}", "mail:{1}"
each_change = pytest.mark.parametrize("change", ["redrive", "discard"])
# The server selects for the first, and the tool for the second.
each_way = pytest.mark.parametrize("which", ["--reason down", "--text resize"])


@pytest.fixture(autouse=True)
def ids(redis, monkeypatch):
    """Each partition has 5 dead letters, which are changed 2 at a time."""
    monkeypatch.setattr(action, "_UNLISTED_BATCH_MIN", 2)
    monkeypatch.setattr(dead_letters, "PAGE", 2)
    return {key: bury(redis, key, "senders", ["down"] * 5) for key in KEYS}


@pytest.fixture
def after_first_batch(monkeypatch):
    """Register a function to call with the batch's key, before its reply is read."""
    ask_all, pending = Client.ask_all, []

    def intercepted(client, requests):
        replies = ask_all(client, requests)
        for words in requests:
            is_change = {b"REDRIVE", b"DISCARD"} & {*words} and b"DRYRUN" not in words
            if is_change and pending:
                pending.pop()(words[2].decode())
        return replies

    monkeypatch.setattr(Client, "ask_all", intercepted)
    return pending.append


def dead(redis):
    lists = (redis.execute_command("XDLQ LIST", key, "senders") for key in KEYS)
    return [row[1] for rows in lists for row in rows]


@each_change
@each_way
def test_ctrl_c_ends_after_the_batch(
    call, redis, request, after_first_batch, change, which
):
    passed_on = []
    before = signal.signal(signal.SIGINT, lambda number, _: passed_on.append(number))
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, before))
    after_first_batch(lambda _: signal.raise_signal(signal.SIGINT))

    text = call(f"dead {change} mail {which} --yes", status=1)

    assert passed_on == [signal.SIGINT]
    assert text.startswith("2 ")
    assert "felixresp: stopped: 2 " in text
    assert "8 were not changed: the action was stopped" in text
    assert len(dead(redis)) == 8
    rest = json.loads(call(f"dead {change} mail {which} --yes --json"))
    assert list(rest) == ["found", "done", "reasons"]
    assert (rest["found"], rest["done"], dead(redis)) == (8, 8, [])


@each_change
@each_way
def test_a_lost_reply_is_counted_and_other_partitions_go_on(
    call, redis, after_first_batch, change, which
):
    def lose(key):
        raise FatalError(key + " does not answer")

    after_first_batch(lose)

    line, error = call(
        f"dead {change} mail {which} --yes --json", status=1
    ).splitlines()

    result = json.loads(line)
    assert [result[name] for name in ("done", "unknown", "left")] == [5, 2, 3]
    assert error.endswith("does not answer")
    assert len(dead(redis)) == 3


@each_way
def test_a_job_that_dies_again_is_redriven_once(
    call, redis, ids, after_first_batch, which
):
    again = []

    def fail_again(key):
        began = redis.time()
        until(lambda: redis.time() > (began[0], began[1] + 2000))
        redis.execute_command("XPOLL", key, "senders", "w", "COUNT", 2)
        again.extend(ids[key][:2])
        failure = "FATAL", "IDS", 2, *again, "REASON", "down"
        assert redis.execute_command("XNACK", key, "senders", *failure) == 2

    after_first_batch(fail_again)

    assert call(f"dead redrive mail {which} --yes") == "10 redriven.\n"
    assert dead(redis) == again


@each_way
def test_what_another_removes_meanwhile_is_no_failure(
    call, redis, after_first_batch, which
):
    after_first_batch(
        lambda key: redis.execute_command("XDLQ DISCARD", key, "senders", "ALL")
    )

    text = call(f"dead redrive mail {which} --yes")

    assert text == "7 redriven.\n3 were no longer dead.\n"


def test_the_preview_tells_of_the_failure_and_of_a_deleted_entry(call, redis, ids):
    id_ = ids[KEYS[0]][0]
    redis.xdel(KEYS[0], id_)

    text = call(f"dead discard {KEYS[0]} senders {id_} --dry-run")

    assert "on w1, attempt 1  (deleted or not readable)" in text


def test_the_searches_of_a_stream_are_bounded(call, redis):
    bury(redis, "many", "senders", ["down"] * 200)
    redis.config_resetstat()

    assert call("dead redrive many --all --yes") == "200 redriven.\n"
    assert redis.info("commandstats")["cmdstat_xdlq|redrive"]["calls"] <= 21
