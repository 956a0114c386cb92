"""The transaction that names a job's events in Sentry."""

from __future__ import annotations

import pytest
import sentry_sdk
from sentry_sdk.tracing_utils import record_sql_queries

from felixresp.tasks.sentry import instrument
from tests.tasks.sentry import recording_client


@pytest.fixture(params=[None, 0.0, 1.0], ids=["no tracing", "unsampled", "sampled"])
def names(app, request):
    """The transactions of the events."""
    sent = []
    client = recording_client(
        lambda event: sent.append(event.get("transaction")),
        traces_sample_rate=request.param,
    )
    instrument(app)
    with client, sentry_sdk.isolation_scope() as scope, sentry_sdk.new_scope():
        scope.set_client(client)
        yield sent


def query():
    """Do what the SDK's integrations do for a query."""
    with record_sql_queries(
        None, "SELECT 17", None, None, executemany=False, span_origin="auto.db.test"
    ):
        pass


def name_the_current_scope():
    sentry_sdk.get_current_scope().set_transaction_name("own")


def name_the_isolation_scope():
    sentry_sdk.get_isolation_scope().set_transaction_name("own")


def start_a_trace():
    with sentry_sdk.start_span(name="own"):
        query()


def test_events_are_named_after_the_task_and_no_query(app, worker, names):
    @app.task(name="invoice", max_attempts=1)
    def invoice() -> None:
        sentry_sdk.capture_message("before any query")
        with sentry_sdk.new_scope():
            query()
            sentry_sdk.capture_message("in a scope of its own")
        query()
        raise ValueError

    invoice.enqueue()
    query()  # As a start hook may.
    worker.run_until_empty()

    assert names == ["invoice"] * 3


@pytest.mark.parametrize(
    "rename", [name_the_current_scope, name_the_isolation_scope, start_a_trace]
)
def test_a_name_that_a_job_sets_stays_with_that_job(app, worker, names, rename):
    @app.task(name="invoice", max_attempts=1)
    def invoice(renames: bool) -> None:
        if renames:
            rename()
        query()
        raise ValueError

    for renames in True, False:
        invoice.enqueue(renames)
        worker.run_until_empty()

    assert names == ["own", "invoice"]
