"""The exception of a stack trace, and the pattern of a reason."""

import random
import traceback
import uuid

import pytest

from felixresp.engine.groups.dlq.reasons import pattern_of, summary_of


def printed(error, cause=None, *, context=None):
    error.__context__ = context
    try:
        if cause:
            raise error from cause
        raise error
    except Exception as caught:
        return "".join(traceback.format_exception(caught))


def raised(error):
    printed(error)
    return error


GROUP = ExceptionGroup("both", [raised(KeyError("a")), raised(OSError("b"))])
TRACES = {
    "plain": ("421 try again later", "421 try again later"),
    "empty": ("", ""),
    "python": (printed(ValueError("one\ntwo")), "ValueError: one"),
    "crlf": (printed(ValueError("x")).replace("\n", "\r\n"), "ValueError: x"),
    "summary first": ("OSError: x\n" + printed(KeyError("y")), "OSError: x"),
    "cause": (printed(OSError("x"), raised(KeyError("y"))), "OSError: x"),
    "cause never raised": (printed(OSError("x"), KeyError("y")), "OSError: x"),
    "context": (printed(OSError("x"), context=raised(KeyError("y"))), "OSError: x"),
    "group": (printed(GROUP), "ExceptionGroup: both (2 sub-exceptions)"),
    "after a group": (printed(OSError("x"), GROUP), "OSError: x"),
    "cut short": (
        'Traceback (most recent call last):\n  File "a.py", line 3, in send\n',
        'File "a.py", line 3, in send',
    ),
    "node": ("TypeError: no x\n    at f (/a.js:1:2)", "TypeError: no x"),
    "node uncaught": (
        "/a.js:10\n  throw new Error('x');\n  ^\n\nError: x\n    at f (/a.js:10:9)",
        "Error: x",
    ),
    "java": (
        'Exception in thread "main" java.io.IOException: x\n\tat A.b(A.java:3)\n'
        "Caused by: java.net.ConnectException\n\t... 1 more",
        "java.io.IOException: x",
    ),
    "go": ("panic: no x\n\ngoroutine 1 [running]:\nmain.f()\n\t/a.go:8", "panic: no x"),
    "ruby": (
        "a.rb:3:in 'Mail#send': no x (Net::ReadTimeout)\n\tfrom a.rb:7:in '<main>'",
        "Net::ReadTimeout: no x",
    ),
    "ruby reversed": (
        "Traceback (most recent call last):\n\t1: from a.rb:7:in `<main>'\n"
        "a.rb:3:in `send': no x (RuntimeError)",
        "RuntimeError: no x",
    ),
    "long": ("x" + "é" * 9000, "x" + "é" * 249),
}


@pytest.mark.parametrize(("reason", "summary"), TRACES.values(), ids=TRACES)
def test_the_summary_is_the_exception(reason, summary):
    assert summary_of(reason.encode()).decode() == summary


@pytest.mark.parametrize(
    ("reason", "pattern"),
    [
        ("no order 17 after 2.5s", "no order * after *"),
        ("S3UploadError: part 3", "S3UploadError: part *"),
        ("to 10.0.0.7:443, [fe80::ab:cd:1] or ann.b+c@example.org", "to *, [*] or *"),
        ("at 2026-12-26T11:13:48.5+01:00", "at *"),
        ("since Sat, 26 Dec 2026 11:13:48 GMT", "since * GMT"),
        ("<Job at 0x7f3a>: deadbeef req_XbQzLmNoPq", "<Job at *>: *"),
        ("(request_id=abc, Request ID: x/y+z)", "(request_id=*, Request ID: *)"),
        ("GET /users/17/mail?sig=abc failed", "GET /users/*/mail?* failed"),
        ("HTTP 503 for 17: [Errno 111]", "HTTP 503 for *: [Errno 111]"),
        ("HTTPError: 404 Client Error", "HTTPError: 404 Client Error"),
        ("KeyError: 'user_name' is invalid: x", "KeyError: 'user_name' is invalid: x"),
    ],
)
def test_values_are_masked(reason, pattern):
    assert pattern_of(reason.encode()).decode() == pattern


def test_an_outage_has_one_pattern():
    rng = random.Random(1)
    reasons = [
        f"OSError: {uuid.UUID(int=rng.getrandbits(128))} took {rng.randrange(10**6)} ms"
        f" ({rng.randbytes(8).hex()}){' and more' * 100}"
        for _ in range(2000)
    ]

    assert len({pattern_of(reason.encode()) for reason in reasons}) == 1
