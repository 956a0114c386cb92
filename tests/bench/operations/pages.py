"""What each page of ``felixresp web`` costs a server that has very much.

Chromium loads the pages. One group has all dead letters: once with the same few
reasons, and once with a job's number in most of them, as exceptions have it.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path

from selenium.webdriver import Chrome

from felixresp import build_info
from tests.bench.harness.process import wait_until_quiet
from tests.bench.harness.waits import longest_wait_ms
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire, entry_ids
from tests.tools.web.chromium import chromium
from tests.tools.web.process import pages

_AT_ONCE = 1000
_FLAGS = ("--group-max-dead-letters=2000000", "--group-visibility-timeout-ms=3600000")
_USUAL = ("timeout", "502 Bad Gateway", "timeout", "connection refused", "")
_REASONS: Mapping[str, Callable[[int], str]] = {
    "few": lambda job: _USUAL[job % len(_USUAL)],
    "many": lambda job: f"KeyError: 'order {job}'" if job % 5 else _USUAL[0],
}
_PLACE = "key=webhooks&group=deliver"
_PAGES = {
    "overview": "",
    "overview, searched": "?q=tenant:1&sort=oldest",
    "tasks": "tasks",
    "a queue": f"queue?{_PLACE}",
    "dead letters": f"dead?{_PLACE}",
    "of one reason": f"dead?{_PLACE}&exactly=timeout",
    "of a reason that none has": f"dead?{_PLACE}&reason=none",
    "by cause and age": f"dead?{_PLACE}&cause=consumer&age=1h",
    "by text": f"dead?{_PLACE}&text=none",
    "an entry": f"entry?{_PLACE}&id=1-0",
    "put back all?": f"ask?{_PLACE}&do=redrive&which=match",
    "discard some?": f"ask?{_PLACE}&do=discard&which=match&reason=time",
    "metrics": "metrics",
}
_STATUS = "return performance.getEntriesByType('navigation')[0].responseStatus"


def measure(streams: int, letters: int) -> Iterator[str]:
    """Lines to print, as they become known."""
    yield f"{build_info.NAME}, {streams:,} streams, {letters:,} dead letters:"
    yield ""
    yield "| reasons | page | server's CPU ms | longest wait for a PING ms |"
    yield "|---|---|---|---|"
    for kind, reason in _REASONS.items():
        with (
            tempfile.TemporaryDirectory() as name,
            ServerProcess.start(Path(name, "data"), *_FLAGS) as server,
            pages(server.url) as address,
            chromium(Path(name, "browser")) as browser,
        ):
            # The script would load a page again while the next one is measured.
            browser.execute_cdp_cmd("Network.setBlockedURLs", {"urls": ["*.js"]})
            _load(browser, address)
            fill(server.port, streams, letters, reason)
            wait_until_quiet(server)  # What it has put off is no work of a page.
            for page, path in _PAGES.items():
                before_s = server.cpu_s
                load = partial(_load, browser, f"{address}/{path}")
                wait_ms = longest_wait_ms(server.port, load)
                used_ms = (server.cpu_s - before_s) * 1000
                yield f"| {kind} | {page} | {used_ms:.0f} | {wait_ms:.0f} |"


def _load(browser: Chrome, url: str) -> None:
    browser.get(url)
    assert browser.execute_script(_STATUS) == 200, browser.page_source


def fill(port: int, streams: int, letters: int, reason: Callable[[int], str]) -> None:
    with Wire(port) as wire:
        for number in range(streams - 1):
            key = f"tenant:{number}:jobs"
            made = "XGROUP", "CREATE", key, "g", "0", "MKSTREAM"
            added = [("XADD", key, "*", "job", "resize")] * 3
            wire.call_many([made, *added, ("XPOLL", key, "g", "w", "COUNT", 1)])
        wire.call("XGROUP", "CREATE", "webhooks", "deliver", "0", "MKSTREAM")
        for first in range(1, letters + 1, _AT_ONCE):
            _bury(wire, range(first, min(first + _AT_ONCE, letters + 1)), reason)
        wire.call("SAVE")


def _bury(wire: Wire, jobs: range, reason: Callable[[int], str]) -> None:
    body = '{"event": "order.paid", "order": %d, "currency": "EUR", "total": 1999}'
    wire.call_many([("XADD", "webhooks", job, "body", body % job) for job in jobs])
    new = "COUNT", len(jobs), "STREAMS", "webhooks", ">"
    ids = entry_ids(wire.call("XREADGROUP", "GROUP", "deliver", "w", *new))
    fail = "XNACK", "webhooks", "deliver", "FATAL", "IDS", 1
    failed = zip(ids, map(reason, jobs), strict=True)
    wire.call_many([(*fail, id_, "REASON", why) for id_, why in failed])
