"""axe-core finds nothing on any kind of page, wide or narrow, light or dark."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import product

import pytest
from redis import Redis
from selenium.webdriver import Chrome
from selenium_axe_python import Axe

from felixresp.job_format import HISTORY_NAME, side_key
from tests.support.server_process import HOST, ServerProcess
from tests.support.sweeps import long_after
from tests.tools.jobs.joins import suspended_parent
from tests.tools.web.chromium import LEAN, PHONE, chromium, show_as
from tests.tools.web.jobs import bury
from tests.tools.web.process import pages

HOUR_MS = 3_600_000
MAIL, ALBUMS = "key=mail&group=workers", "key=albums&group=workers"
STATES = "scheduled", "waiting", "running", "retrying", "succeeded"
# A name in braces stands for the entry ID of the job in that state.
PATHS = (
    "",
    f"queue?{MAIL}",
    *(f"jobs?{MAIL}&state={state}" for state in STATES),
    f"jobs?{ALBUMS}&state=suspended",
    f"jobs?{MAIL}&q=ann",
    f"dead?{MAIL}",
    "dead?key=events&group=billing&text=paid",
    f"entry?{MAIL}&id={{dead}}",
    f"entry?{MAIL}&id={{succeeded}}",
    f"entry?{ALBUMS}&id={{suspended}}",
    "keys?key=hooks",
    "jobs?key=hooks&job_key=c7",
    "search?q=ann",
    "tasks",
    "tasks?key=mail&task=send",
    "workers",
    "cron",
    "cron-run?key=mail&name=digest",
    "list?key=celery",
    f"ask?{MAIL}&do=discard&which=match",
    f"enqueue?{MAIL}",
    "sign-in",
)
# The dark scheme changes only colours, so the other rules need not run again.
_RULES = {"light": {}, "dark": {"runOnly": ["color-contrast", "link-in-text-block"]}}
# Axe.run would send its whole report, which takes longer than the check.
_RUN = """
const brief = {resultTypes: ['violations'], selectors: false, preload: false}
return axe.run({...brief, ...arguments[0]}).then(({violations}) =>
  violations.flatMap(rule => rule.nodes.map(node => `${rule.id} ${node.html}`)))"""
_STATUS = "return performance.getEntriesByType('navigation')[0].responseStatus"
# A refresh would replace the elements while axe looks at them.
_NO_REFRESH = "window.fetch = () => new Promise(() => {})"

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def ids(server: ServerProcess) -> Iterator[Mapping[str, str]]:
    """Fill the server. The connection stays open, so that its worker is listed."""
    with Redis(HOST, server.port, decode_responses=True, protocol=2) as redis:
        found = {"suspended": suspended_parent(redis, 3)[0], **jobs_by_state(redis)}
        redis.execute_command(
            "XCRON SET", "mail", "digest", "@yearly", "FIELDS", "task", "digest"
        )
        redis.lpush("celery", '{"class": "Mail", "args": [17]}')
        with Redis(HOST, server.port) as raw:
            bury(raw, "events", "billing", ["no invoice"], {"event": "paid"})
        redis.xgroup_create("events", "audit", 0)
        redis.xgroup_create("hooks", "g", 0, mkstream=True)
        redis.execute_command("XGROUP CONFIG SET hooks g key-field k")
        redis.xadd("hooks", {"k": "c7"})
        redis.execute_command("XGROUP PAUSEKEY hooks g c7")
        yield found


def jobs_by_state(redis: Redis) -> dict[str, str]:
    ask, queue = redis.execute_command, ("mail", "workers")
    ask("XGROUP CREATE", *queue, 0, "MKSTREAM")
    ask("XCFGSET", "mail", "DUE-FIELD", "run_after")
    ask("XGROUP CONFIG SET", *queue, "visibility-timeout-ms", HOUR_MS)
    ids = {}
    for state in ("succeeded", "dead", "retrying", "running", "waiting", "scheduled"):
        due = f"+{HOUR_MS}" if state == "scheduled" else "0"
        call = {"task": "send", "args": '["ann"]', "id": state, "once": f"n-{state}"}
        ids[state] = redis.xadd("mail", {**call, "run_after": due})
    ask("XPOLL", *queue, "w1", "COUNT", 4)
    record = side_key("mail", HISTORY_NAME), 10, ids["succeeded"], '"sent"', "[]"
    ask("XJOB FINISH", *queue, *record)
    redis.xdel("mail", ids["succeeded"])
    reason = "REASON", "OSError: no route"
    ask("XNACK", *queue, "FATAL", "IDS", 1, ids["dead"], *reason)
    ask("XNACK", *queue, "FAIL", "IDS", 1, ids["retrying"], "DELAY", HOUR_MS, *reason)
    return ids


@pytest.fixture(scope="module")
def address(server: ServerProcess) -> Iterator[str]:
    with pages(server.url) as found:
        yield found


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Chrome]:
    with chromium(tmp_path_factory.mktemp("browser"), *LEAN) as one:
        yield one


def violations(browser: Chrome) -> list[str]:
    """Check the open page in each width and colour scheme."""
    browser.execute_script(_NO_REFRESH)
    Axe(browser).inject()
    found = []
    for width, (colours, rules) in product((1360, PHONE), _RULES.items()):
        show_as(browser, width, colours)
        lines = browser.execute_script(_RUN, rules)
        found += [f"{line} ({width} px, {colours})" for line in lines]
    return found


@pytest.mark.parametrize(
    ("path", "status"),
    long_after(2, [*((path, 200) for path in PATHS), ("list?key=none", 404)]),
)
def test_a_page_has_no_violation(
    browser: Chrome, address: str, ids: Mapping[str, str], path: str, status: int
) -> None:
    browser.get(f"{address}/{path.format_map(ids)}")

    assert browser.execute_script(_STATUS) == status
    assert violations(browser) == []


def test_a_missing_label_and_a_pale_text_are_found(
    browser: Chrome, address: str
) -> None:
    browser.get(f"{address}/sign-in")
    browser.execute_script(
        "document.querySelector('label span').remove();"
        "document.querySelector('h1').style.color = 'var(--line)'"
    )

    rules = [line.split()[0] for line in violations(browser)]

    assert rules == ["color-contrast", "label", "color-contrast"] * 2
