"""The trace context goes from the producer to the worker."""

from __future__ import annotations

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from felixresp.tasks import Retry, current_job
from felixresp.tasks.opentelemetry import instrument


@pytest.mark.parametrize("is_async", [False, True])
def test_each_attempt_is_a_child_of_its_enqueue(app, worker, is_async):
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    tracer = provider.get_tracer("shop")
    instrument(app, provider)

    def plain():
        with tracer.start_as_current_span("query"):
            assert current_job().attempt > 1

    async def asynchronous():
        plain()

    mail = app.task(name="mail")(asynchronous if is_async else plain)
    with tracer.start_as_current_span("request"):
        app.enqueue_many([mail.prepare(), mail.prepare()])
    worker.run_until_empty()

    spans = exporter.get_finished_spans()
    names = {span.context.span_id: span.name for span in spans}
    found = [
        (names[s.parent.span_id], s.name, s.status.is_ok) for s in spans if s.parent
    ]
    assert sorted(found) == sorted(
        2
        * [
            ("request", "send mail", True),
            ("send mail", "process mail", False),
            ("send mail", "process mail", True),
            ("process mail", "query", False),
            ("process mail", "query", True),
        ]
    )


@pytest.mark.parametrize("headers", ["{", "[]", '{"traceparent": 7}'])
def test_broken_headers_do_not_fail_a_job(app, client, worker, headers):
    instrument(app, TracerProvider())
    app.task(name="mail")(lambda: None)
    client.xadd("default", {"task": "mail", "headers": headers})

    assert [attempt.outcome for attempt in worker.run_until_empty()] == ["done"]


def test_a_wait_is_no_error_and_a_child_is_in_its_parents_trace(app, worker):
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    instrument(app, provider)
    child = app.task(name="child")(lambda: None)
    app.task(name="parent")(lambda: current_job().call("a", child.prepare())).enqueue()

    worker.run_until_empty()

    spans = exporter.get_finished_spans()
    assert {span.name for span in spans} >= {"send child", "process child"}
    assert all(span.status.is_ok and not span.events for span in spans)
    assert len({span.context.trace_id for span in spans}) == 1


def test_only_a_retry_that_counts_is_an_error(app, worker):
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    instrument(app, provider)
    retries = [Retry(5, counts=False), Retry(5)]

    @app.task(name="ask")
    def ask():
        if retries:
            raise retries.pop(0)

    ask.enqueue()
    worker.run_until_empty()

    _enqueue, *runs = exporter.get_finished_spans()
    assert [span.status.is_ok for span in runs] == [True, False, True]
    assert [len(span.events) for span in runs] == [0, 1, 0]
