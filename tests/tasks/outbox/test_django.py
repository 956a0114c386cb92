"""Django's backend with OUTBOX, in a process of its own."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.support.repository import ROOT
from tests.support.server_process import environment

from .conftest import in_each_dialect

pytestmark = pytest.mark.slow(everywhere=True)

SITE = Path(__file__).with_name("django_site")


@in_each_dialect
def test_the_projects_tests_pass(shop, server, tmp_path):
    url, engine = urlsplit(shop.url), shop.dialect.replace("sqlite", "sqlite3")
    database = {"ENGINE": f"django.db.backends.{engine}", "NAME": url.path[1:]}
    if url.port:
        database |= {"HOST": url.hostname, "PORT": url.port, "USER": url.username}
    paths = filter(None, [str(SITE), str(ROOT), os.getenv("PYTHONPATH")])
    own = {"DATABASE": json.dumps(database), "REDIS_URL": server.url}
    own["PYTHONPATH"] = os.pathsep.join(paths)
    words = "-m", "django", "test", "scenarios", "--settings=settings", "--noinput"

    ended = subprocess.run(
        [sys.executable, *words],
        cwd=tmp_path,
        env=environment() | own,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )

    assert (ended.returncode, "Ran 7 tests" in ended.stderr) == (0, True), ended.stderr
