"""A server that lacks a request gets it once, and its user is told to upgrade it."""

from __future__ import annotations

import socket
from contextlib import closing, contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread

import pytest
from celery import Celery
from kombu.exceptions import OperationalError
from redis import ResponseError

import felixresp.celery
from felixresp.cli import main
from felixresp.tasks import App
from tests.support.server_process import HOST, ServerProcess
from tests.support.waiting import WAIT_S
from tests.support.wire import Wire
from tests.tasks.worker.conftest import SAMPLE, Command
from tests.tools.web.reader import Reader

SENTENCE = "the server is not felixresp, or is too old: upgrade the server first"


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    directory = tmp_path_factory.mktemp("data")
    with ServerProcess.start(directory) as server, Wire(server.port) as wire:
        wire.call("XGROUP", "CREATE", "mail", "workers", 0, "MKSTREAM")
        wire.call("XGROUP", "CONFIG", "SET", "mail", "workers", "key-field", "key")
        wire.call("XADD", "mail", "*", "key", "ann")
        yield server.port


@contextmanager
def server_without(word: str, port: int):
    """Yield the URL of a proxy that misspells the word in requests and replies, and a
    list with an item for each time that it did."""
    known, unknown, misspelt = word.encode(), word[:-1].encode() + b"_", []

    def forward(source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(1 << 20):
                misspelt.extend([word] * data.count(known))
                target.sendall(data.replace(known, unknown))
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection((HOST, port), WAIT_S) as real:
                Thread(target=forward, args=(real, self.request), daemon=True).start()
                forward(self.request, real)

    with ThreadingTCPServer((HOST, 0), Handler) as proxy:
        proxy.daemon_threads = True
        Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"redis://{HOST}:{proxy.server_address[1]}", misspelt
        finally:
            proxy.shutdown()


@pytest.mark.parametrize(
    "command", ["queues", "dead list mail", "explain mail workers 1-1"]
)
def test_a_tool_refuses_a_server_that_lacks_the_totals(command, port, capsys):
    with server_without("unexpected-wait", port) as (url, _):
        assert main([*command.split(), "--url", url]) == 1

    assert capsys.readouterr() == ("", f"felixresp: {SENTENCE}\n")


@pytest.mark.parametrize(
    ("word", "command"),
    [
        ("NOEXPIRING", "queues"),
        ("LISTS", "queues --json"),
        ("REASONS", "jobs list mail --state retrying --text ann"),
        ("PAUSEKEY", "pause mail --key ann --yes"),
        ("any-paused", "queues --state paused"),
        ("KEYS", "keys mail"),
        ("XWORKERS", "workers"),
        ("SHARDS", "backup {file}"),
    ],
)
def test_a_tool_asks_once(word, command, port, tmp_path, capsys):
    words = command.format(file=tmp_path / "backup").split()
    with server_without(word, port) as (url, sent):
        assert main([*words, "--url", url]) == 1

    assert SENTENCE in capsys.readouterr().err
    assert sent == [word]


@pytest.mark.slow
@pytest.mark.parametrize("word", ["unexpected-wait", "LISTS"])
def test_the_dashboard_and_its_metrics(word, port):
    with server_without(word, port) as (url, _), Reader(url) as reader:
        for path in "/", "/metrics":
            page = reader.get(path)
            assert page.status != 200
            assert SENTENCE in page.text.lower()


@pytest.mark.parametrize("word", ["XADDONCE", "pausekey", "XJOB"])
def test_a_producer(word, port):
    with server_without(word, port) as (url, _), closing(App(url)) as app:
        task = app.task(name="send", queue="hooks")(lambda: None)
        calls = {
            "XADDONCE": task.using(once="order-1").enqueue,
            "pausekey": app.key("hooks", "ann").pause,
            "XJOB": task.enqueue().state,
        }

        with pytest.raises(ResponseError, match=SENTENCE):
            calls[word]()


@pytest.mark.slow
@pytest.mark.parametrize("word", ["DESCRIBE", "CONFIG"])
def test_a_producer_of_celery(word, port):
    with server_without(word, port) as (url, _):
        broker = url.replace("redis:", "felixresp:")
        with Celery(broker=broker, set_as_current=False) as app:
            felixresp.celery.configure(app)

            with pytest.raises(OperationalError, match=SENTENCE):
                app.send_task("send", queue=word, retry=False)


@pytest.mark.slow
def test_a_copy_names_its_source(port, tmp_path, capsys):
    with (
        server_without("XSCHEDULE", port) as (url, _),
        ServerProcess.start(tmp_path / "data") as target,
    ):
        assert main(["copy", url, target.url, "--notes", f"{tmp_path}/notes"]) == 1

    assert SENTENCE in "".join(capsys.readouterr())


@pytest.mark.slow
@pytest.mark.parametrize("word", ["XPOLL", "CANCELLABLE"])
def test_a_worker_ends(word, port, tmp_path):
    with server_without(word, port) as (url, _):
        worker = Command(tmp_path, url, [SAMPLE])
        try:
            assert worker.process.wait(WAIT_S) == 1
        finally:
            worker.process.kill()

    assert SENTENCE in worker.log
