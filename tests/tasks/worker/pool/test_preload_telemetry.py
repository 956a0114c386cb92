"""Sentry and OpenTelemetry, set up at import, work in the forks of ``--preload``."""

from __future__ import annotations

import gzip
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.support.server_process import HOST
from tests.support.waiting import until
from tests.tasks.worker import sample

pytestmark = pytest.mark.slow(everywhere=True)
SHOP = """
import sentry_sdk
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter
from felixresp.tasks import opentelemetry, sentry
from tests.tasks.worker.sample import app

sentry_sdk.init("http://key@{host}:{port}/1", auto_enabling_integrations=False)
sentry.instrument(app)
provider = TracerProvider()
exporter = ConsoleSpanExporter(formatter=lambda span: f"span {{span.name}}\\n")
provider.add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=50))
opentelemetry.instrument(app, provider)
"""


class Sentry(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.bodies.append(gzip.decompress(body))
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def sentry():
    with ThreadingHTTPServer((HOST, 0), Sentry) as server:
        server.bodies = []
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def test_events_and_spans_of_forks_arrive(start, sentry, tmp_path):
    (tmp_path / "shop.py").write_text(SHOP.format(host=HOST, port=sentry.server_port))
    worker = start("--preload", "--queues=default", app="shop")

    for job in sample.fail.enqueue(), sample.hang_in_sleep.enqueue():
        until(lambda: job.id.encode() in b"".join(sentry.bodies))  # noqa: B023

    until(lambda: worker.log.count(f"span process {sample.fail.name}\n") == 2)
