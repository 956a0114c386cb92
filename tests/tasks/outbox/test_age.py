"""The time in the outbox counts for max_age_ms."""

from __future__ import annotations

import json
import time
from datetime import UTC, datetime, timedelta
from unittest.mock import patch

import pytest

from felixresp.job_format import job_id_at
from felixresp.tasks import JobFailed
from felixresp.tasks.outbox import table

from .conftest import entries, in_each_dialect
from .test_relay import INSERT, add, clock  # noqa: F401


@pytest.fixture(autouse=True)
def _an_hour_at_most(app):
    app.configure_queue("default", max_age_ms=3_600_000)


def add_earlier(shop, task, *minutes):
    """Enqueue a job so many minutes ago, for each number."""
    times = [time.time_ns() - ago * 60 * 10**9 for ago in minutes]
    with patch.object(table, "time", **{"time_ns.side_effect": times}):
        return add(shop, task, minutes)


def outcomes(worker):
    return [attempt.outcome for attempt in worker.run_until_empty()]


@in_each_dialect
def test_a_stale_row_expires_like_any_job(shop, echo, worker):
    stale, *_ = add_earlier(shop, echo, 61, 50, -500)

    assert outcomes(worker) == ["expired", "done", "done"]
    with pytest.raises(JobFailed, match="JobExpired: the job is older than its queue"):
        stale.result(0)


@pytest.mark.parametrize(
    ("minutes", "run_after", "outcome"),
    [
        (120, timedelta(minutes=30), "expired"),
        (120, timedelta(minutes=90), "done"),
        (120, timedelta(minutes=300), "done"),
        (0, datetime(2020, 1, 1, tzinfo=UTC), "done"),
    ],
)
def test_a_delay_is_no_age(shop, echo, worker, minutes, run_after, outcome):
    add_earlier(shop, echo.using(run_after=run_after), minutes)

    assert outcomes(worker) == [outcome]


@pytest.mark.usefixtures("echo")
def test_only_its_header_gives_a_row_an_age(shop, worker):
    then_ms = int(time.time() - 7200) * 1000
    old = f"'{job_id_at(then_ms)}', {then_ms}"
    shop.run(f"{INSERT} (task, id, run_after) VALUES ('echo', {old})")
    for value in "", "today", "0" * 13, int(time.time()), then_ms:
        headers = json.dumps({"felixresp-enqueued-at": str(value)})
        shop.run(f"{INSERT} (task, headers) VALUES ('echo', '{headers}')")

    assert outcomes(worker) == [*["done"] * 5, "expired"]


def test_a_stale_row_absorbs_no_fresh_twin(shop, echo, relay, reader, worker):
    once = echo.using(unique="ann")
    stale, late, _absorbed = add_earlier(shop, once, 90, 40, 35)
    relay.move(reader)
    direct = once.enqueue()

    seen = {attempt.id: attempt.outcome for attempt in worker.run_until_empty()}
    assert seen == {stale.id: "expired", late.id: "done", direct.id: "done"}


@pytest.mark.usefixtures("clock")
def test_a_running_relay_knows_better_than_a_wrong_clock(
    shop, echo, relay, reader, client
):
    relay.move(reader)
    add_earlier(shop, echo, 120)
    relay.move(reader)

    assert [set(fields) for fields in entries(client)] == [{"task", "id", "args"}]


def test_rows_age_while_their_queue_is_full(shop, echo, relay, reader, worker, clock):  # noqa: F811
    echo.app.configure_queue("default", max_backlog=1)
    first = echo.enqueue()
    relay.move(reader)
    add_earlier(shop, echo, 90)
    for _ in range(3):
        assert relay.move(reader) == 0
        clock.now += 1800
    assert first.cancel(any_state=True)

    assert (relay.move(reader), outcomes(worker)) == (1, ["expired"])


def test_rows_beyond_the_first_batch_keep_their_age(shop, echo, relay, reader, worker):
    add_earlier(shop, echo, 90, 90)
    with patch("felixresp.tasks.outbox.relay.BATCH_BYTES", 1):
        assert [relay.move(reader), relay.move(reader)] == [1, 1]

    assert outcomes(worker) == ["expired"] * 2
