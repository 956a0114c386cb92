"""A command fails if a job that it names stays unchanged."""

import pytest

from felixresp.tools.queries.bulk.action import Action
from tests.tools.jobs.failures import counts, create, fail

pytestmark = pytest.mark.slow(everywhere=True)


@pytest.fixture
def letters(redis):
    create(redis, ["shop"])
    ids = fail(redis, "shop", "send", 2, "down")
    redis.execute_command("XJOB", "DEADLETTER", "shop", "workers", *ids)
    return ids


def before_the_change(monkeypatch, redis, *command):
    steps = Action.steps

    def late_steps(self):
        redis.execute_command(*command)
        return steps(self)

    monkeypatch.setattr(Action, "steps", late_steps)


@pytest.mark.parametrize("change", ["redrive", "discard"])
def test_an_unknown_id_fails_and_the_others_are_changed(redis, call, letters, change):
    command = f"dead {change} shop workers"

    call(f"{command} 1-0 --dry-run")
    call(f"{command} 1-0 --yes", status=1)
    call(f"{command} 1-0 {letters[0]} --yes", status=1)

    assert counts(redis, "dead-letters", ["shop"]) == [1]
    call(f"{command} {letters[1]} {letters[1]} --yes")
    call(f"{command} --all --yes")  # A selection may be empty.


def test_a_letter_without_its_entry_can_only_be_discarded(redis, call, letters):
    redis.xdel("shop", letters[0])

    call(f"dead redrive shop {letters[0]} --yes", status=1)
    call(f"dead discard shop {letters[0]} --yes")


def test_a_limit_is_no_failure(call, letters):
    call("dead redrive shop --limit 1 --yes", *letters)


def test_a_letter_that_is_discarded_meanwhile(redis, call, letters, monkeypatch):
    discard = "XDLQ", "DISCARD", "shop", "workers", "ALL"
    before_the_change(monkeypatch, redis, *discard)

    call(f"dead redrive shop {letters[0]} --yes", status=1)


def test_a_job_that_finishes_meanwhile(redis, call, monkeypatch):
    create(redis, ["shop"])
    (id_,) = fail(redis, "shop", "send", 1, "down")
    before_the_change(monkeypatch, redis, "XACK", "shop", "workers", id_)

    call(f"jobs dead-letter shop {id_} --yes", status=1)
