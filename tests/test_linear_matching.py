"""No text can stall a process by making a pattern backtrack."""

from __future__ import annotations

import re
import time
from contextlib import suppress
from types import SimpleNamespace

import pytest

from felixresp import redaction
from felixresp.celery import entries
from felixresp.cli import failures, flags
from felixresp.cli.admin import queues
from felixresp.client.url import BadUrl, ServerUrl
from felixresp.commands.glob import matches
from felixresp.engine.keys.job_keys import has_job_key_form
from felixresp.server.config_files.settings_file import read_line
from felixresp.system import proctitle
from felixresp.tasks.django.statements import may_write
from felixresp.tools.web.pages import enqueue

# A text of 16 times the length takes 16 times as long, or 256 times if quadratic.
LENGTH_FACTOR, GROWTH_MAX = 16, 64


def usage_error(message):
    parser = failures.Parser()
    parser.exit = lambda _status, text: text
    parser.error(message)


def socket_url(path):
    with suppress(BadUrl):
        ServerUrl.parse(f"unix:///{path}")


def typed_fields(text):
    with suppress(ValueError):
        typed = {"task": b"", "args": b"", "kwargs": b"", "fields": text}
        enqueue._fields(None, typed, b"1")


def process_title(arguments):
    for pattern in proctitle._PASSWORDS:
        re.findall(pattern, arguments)


# Each case has its shorter count of repeats, and the call for a count.
CASES = {
    "steps key": (31, lambda n: has_job_key_form(b"{a}%b:stepsx" % (b":result:" * n))),
    "glob": (200, lambda n: matches(b"*%bb" % (b"a" * n), b"a" * 2 * n)),
    "glob class": (200, lambda n: matches(b"*[%b]" % (b"b" * n), b"a" * n)),
    "celery arguments": (200, lambda n: entries._as_json("'" + "\\'" * n)),
    "sql": (200, lambda n: may_write("SELECT $$" + "/* " * n + "$$")),
    "settings line": (200, lambda n: read_line(b'port 1 # "' + b'\\"' * n)),
    "variable": (
        200,
        lambda n: flags._SERVICE_VARIABLE.fullmatch(f"FELIX_{'ENV_' * n}-"),
    ),
    "password name": (200, lambda n: redaction.may_hold_password("pasw" * n)),
    "credentials": (1000, lambda n: redaction.may_hold_password("://" * n)),
    "newline": (50, lambda n: redaction.url_password_ends_in_newline("?password=" * n)),
    "socket path": (2000, lambda n: socket_url(":" * n)),
    "warning": (200, lambda n: failures.warn(":/" * n)),
    "usage error": (200, lambda n: usage_error("a" * n + " " + "'" * n)),
    "usage error with a URL": (500, lambda n: usage_error("a" * n + " @")),
    "queue name": (
        500,
        lambda n: queues._is_meant_as_url(SimpleNamespace(queue=b":" * n, url=None)),
    ),
    "typed fields": (500, lambda n: typed_fields(b"a" + b" " * n + b"b")),
    "process title": (500, lambda n: process_title(b"http://a:80/" * n)),
}


def cpu_ns(call, count):
    """Take the least of some runs, since other processes can only add to it."""

    def once():
        before = time.thread_time_ns()
        call(count)
        return time.thread_time_ns() - before

    return min(once() for _ in range(5))


@pytest.mark.parametrize("name", CASES)
def test_the_time_grows_with_the_length(name):
    count, call = CASES[name]

    growth = cpu_ns(call, count * LENGTH_FACTOR) / cpu_ns(call, count)

    assert growth < GROWTH_MAX
