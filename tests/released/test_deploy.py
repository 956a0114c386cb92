"""Workers of the last release and of this one share a queue in a rolling upgrade."""

from __future__ import annotations

import runpy
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.released.test_unfinished import running
from tests.released.test_upgrade import NEW, last, wait_until_shared  # noqa: F401
from tests.shards.nodes import Node
from tests.support.server_process import START_TIMEOUT_S
from tests.support.waiting import until

pytestmark = pytest.mark.slow

RATE = "500 1000"
SHOP = """
import os
from felixresp.tasks import App, current_job

app = App({url!r})
app.configure_queue("mail", partitions=4, **{limits!r})

def note(line: str) -> None:
    with open({notes!r}, "a") as file:
        file.write(line + "\\n")

@app.task(name="send", queue="mail")
def send(number: int) -> int:
    return number

@app.task(name="order", queue="mail")
def order(number: int) -> list[int]:
    job = current_job()
    job.step("pay", note, f"{{number}} pays")
    job.wait_for("approval", bool, timeout=3600, signal="go")
    job.step("go", note, f"{{number}} ships")
    return job.gather("mails", [send.prepare(number), send.prepare(-number)])
"""


def write_shop(folder: Path, url: str, notes: Path, **limits: str) -> Path:
    folder.mkdir()
    source = SHOP.format(url=url, notes=str(notes), limits=limits)
    (folder / "shop.py").write_text(source)
    return folder


def working(folder: Path, release):
    return running(folder, "felixresp", "worker", "shop:app", release=release)


def test_a_deploy_during_the_upgrade_removes_a_rate_limit(last, database, tmp_path):  # noqa: F811
    notes, orders = tmp_path / "notes", []

    def rates() -> set[str]:
        get = "XGROUP", "CONFIG", "GET"
        streams = app.queue("mail").streams
        return {app.server.call(*get, one, "workers", "rate")[1] for one in streams}

    def begin_orders() -> None:
        """Leave some more workflows suspended, and have plain jobs run."""
        numbers = range(len(orders) + 1, len(orders) + 9)
        orders.extend(shop["order"].enqueue(number) for number in numbers)
        for number in numbers:
            assert shop["send"].enqueue(number).result(START_TIMEOUT_S) == number
        until(lambda: all(one.state() == "suspended" for one in orders))

    with ExitStack() as stack:
        nodes = [
            stack.enter_context(Node(tmp_path, 2, database, wrapper=last))
            for _ in range(2)
        ]
        wait_until_shared(nodes, database)
        url = nodes[0].url
        old_code = write_shop(tmp_path / "old", url, notes, rate=RATE)
        new_code = write_shop(tmp_path / "new", url, notes)
        shop = runpy.run_path(str(new_code / "shop.py"))
        app = shop["app"]
        stack.callback(app.close)

        def upgrade(node: Node) -> None:
            assert node.stop() == 0
            node.wrapper = NEW
            node.start()
            wait_until_shared(nodes, database)
            begin_orders()

        old = stack.enter_context(working(old_code, last))
        until(lambda: app.server.call("EXISTS", "{mail}:streams"))
        begin_orders()
        upgrade(nodes[1])

        stack.enter_context(working(new_code, NEW))
        until(lambda: app.server.call("HLEN", "{mail}:releases") == 2)
        begin_orders()
        assert rates() == {RATE}
        old.terminate()
        assert old.wait(START_TIMEOUT_S) == 0
        until(lambda: rates() == {"none"})

        upgrade(nodes[0])
        for one in orders:
            one.signal("go", True)
        for number, one in enumerate(orders, 1):
            assert one.result(START_TIMEOUT_S) == [number, -number]

    ran = Counter(notes.read_text().splitlines())
    assert (len(ran), set(ran.values())) == (2 * len(orders), {1})
