"""The example applications, each with its web server and its worker."""

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import ExitStack, suppress
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

import pytest

from tests.support.repository import ROOT
from tests.support.server_process import HOST, environment, free_port
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.slow
EXAMPLES = ROOT / "examples"
DIRECT = build_opener(ProxyHandler({}))
COMMANDS = {
    "django_shop": (
        "manage.py felixresp_worker --concurrency 2",
        "manage.py runserver {host}:{port} --noreload",
    ),
    "fastapi_shop": (
        "-m felixresp worker shop:tasks",
        "-m uvicorn shop:api --host {host} --port {port}",
    ),
}


def ask(url, body=None):
    """Return the JSON reply, or None while nothing listens."""
    data = body and json.dumps(body).encode()
    request = Request(url, data, {"Content-Type": "application/json"})
    with suppress(OSError):
        try:
            with DIRECT.open(request, None, WAIT_S) as reply:
                return json.load(reply)
        except HTTPError as error:
            error.close()  # The error holds the open reply.


@pytest.mark.usefixtures("client")
@pytest.mark.parametrize("example", COMMANDS)
def test_a_request_enqueues_a_job_and_another_reads_its_result(
    server, example, tmp_path
):
    port = free_port()
    url = f"http://{HOST}:{port}/invoices"
    variables = environment() | {"REDIS_URL": server.url}
    if example == "django_shop":
        variables["SHOP_DATABASE"] = str(tmp_path / "shop.sqlite3")
        migrate = sys.executable, EXAMPLES / example / "manage.py", "migrate"
        subprocess.run(migrate, env=variables, check=True, timeout=WAIT_S)

    with ExitStack() as stack:
        processes = []
        for command in COMMANDS[example]:
            words = [sys.executable, *command.format(host=HOST, port=port).split()]
            process = subprocess.Popen(words, cwd=EXAMPLES / example, env=variables)
            processes.append(stack.enter_context(process))
            stack.callback(process.kill)
        job = until(lambda: ask(url, {"customer": "ann", "prices": ["19.99", "0.01"]}))
        until(lambda: ask(f"{url}/{job['id']}")["status"] == "SUCCESSFUL")

        assert ask(f"{url}/{job['id']}")["invoice"] == "ann owes 20.00"
        if example == "fastapi_shop":
            order = {"number": "A-17", "customer": "bob", "prices": ["1"]}
            status_url = url.replace("invoices", "orders/A-17")
            assert ask(status_url) is None
            first = ask(url, order)
            until(lambda: ask(status_url) == first | {"state": "succeeded"})
            assert ask(url, order) == first
        processes[0].terminate()
        assert processes[0].wait(WAIT_S) == 0
