"""A refused script tells the operator what to set, and the manual's cure works."""

from __future__ import annotations

import re

import pytest

from felixresp.cli.flags import read
from tests.commands.driver import Driver
from tests.support.repository import DOCS

MANUAL = DOCS / "guides/from-redis.md"
CONTAINER = b"172.18.0.5:40000"


@pytest.mark.parametrize(
    ("allowed", "advice"),
    [("authenticated", "FELIX_ENABLE_SCRIPTS=yes"), ("no", "enable-scripts is no")],
)
def test_a_refusal_is_logged_once_a_minute(
    driver: Driver, allowed: str, advice: str
) -> None:
    driver.settings.set("enable-scripts", allowed)
    driver.client.address = CONTAINER
    lines, counts = driver.keyspace.ledger.notices, []

    for ms in 0, 59_999, 1:
        driver.now_ms += ms
        driver.error("EVAL 'return 1' 0")
        counts.append(len(lines))

    assert counts == [1, 1, 2]
    assert CONTAINER.decode() in lines[0]
    assert advice in lines[0]


def test_the_compose_file_of_the_manual_lets_other_containers_run_scripts(
    driver: Driver,
) -> None:
    variables = re.findall(r'^ +(FELIX_\w+): "(.*)"$', MANUAL.read_text(), re.MULTILINE)
    settings = read([], dict(variables))
    assert settings is not None
    driver.settings.enable_scripts = settings.enable_scripts
    driver.client.address = CONTAINER

    assert driver.run("EVAL 'return 1' 0") == 1
    assert driver.keyspace.ledger.notices == []
