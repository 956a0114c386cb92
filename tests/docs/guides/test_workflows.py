"""The examples of docs/guides/workflows.md do what the page says."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest

from felixresp.tasks.testing import InlineWorker
from tests.support.repository import DOCS
from tests.support.server_process import ServerProcess

PAGE = (DOCS / "guides" / "workflows.md").read_text()


@pytest.fixture(scope="module")
def names(tmp_path_factory):
    names = {"__name__": "albums"}
    directory = tmp_path_factory.mktemp("data")
    with ServerProcess.start(directory, "--durability", "none") as server:
        for code in re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL):
            exec(code.replace("redis://localhost:6379", server.url), names)
        InlineWorker(names["app"]).run_until_empty()
        yield names
        names["app"].close()


def test_the_album_is_packed_and_approved(names):
    job = names["job"]

    assert f'`job.result()` is `"{job.result(0)}"`' in PAGE
    assert job.progress == {"packed": 40}


def test_an_expense_is_approved_or_has_three_reminders(names, capsys):
    late, approved = (names["expense"].enqueue(timedelta(days)) for days in (0, 1))
    worker = InlineWorker(names["app"])
    worker.run_until_empty()
    approved.signal("approved", True)
    worker.run_until_empty()

    assert (late.result(0), approved.result(0)) == (False, True)
    assert capsys.readouterr().out.count("please decide") == 3


class FlakyServices(list):
    """The first release fails."""

    has_failed = False

    def append(self, effect):
        if effect == "released" and not self.has_failed:
            self.has_failed = True
            raise ConnectionError
        super().append(effect)


@pytest.mark.parametrize(
    ("task", "card", "effects"),
    [
        ("order", "good", ["reserved", "charged", "shipped"]),
        ("order", "expired", ["reserved", "released", "told: the card has expired"]),
        ("renew", "expired", ["reported", "charged"]),
        ("book", "good", ["reserved", "charged"]),
        ("book", "expired", ["reserved", "released"]),
    ],
)
def test_the_sagas_take_one_path(names, monkeypatch, task, card, effects):
    charge, cards = names["charge"], iter([card, "good"])  # A second try would work.
    monkeypatch.setitem(names, "charge", lambda _, key: charge(next(cards), key))
    monkeypatch.setitem(names, "done", FlakyServices())
    names[task].enqueue(card)

    attempts = InlineWorker(names["app"]).run_until_empty()

    assert (attempts[-1].outcome, names["done"]) == ("done", effects)
