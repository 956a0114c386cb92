"""What the tests of all tools share."""

import pytest

from felixresp.tools.web.pages import bulk, search
from felixresp.tools.web.queue_page import job_list
from tests.support.waiting import WAIT_S


@pytest.fixture(autouse=True)
def _complete_pages(monkeypatch):
    """Keep a slow machine from turning a page into a partial result."""
    monkeypatch.setattr(bulk, "WAIT_S", WAIT_S)
    monkeypatch.setattr(job_list, "COUNT_S", WAIT_S)
    monkeypatch.setattr(job_list, "SEARCH_S", WAIT_S)
    monkeypatch.setattr(search, "SEARCH_S", WAIT_S)
