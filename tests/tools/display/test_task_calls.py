"""A task job is shown as a call."""

import pytest

from felixresp.tools.display.task_calls import task_call


@pytest.mark.parametrize(
    ("args", "kwargs", "shown"),
    [
        (b"[]", b"{}", "send()"),
        (b"", b"", "send()"),
        (b'["ann",1.50]', b'{"order":17}', 'send("ann", 1.50, order=17)'),
        (b"", b'{"to":{"a":[1,null]},"b":"x:y"}', 'send(to={"a": [1, null]}, b="x:y")'),
        (b'["\\u00e9\\u202e", "\\ud800"]', b"", 'send("é\\u202e", "\\ud800")'),
        (b'["ann", "cut sho', b"", 'send("ann", "cut sho…)'),
        (b"[[1]", b"", "send([1]…)"),
        (b"\x1b[2J\xff", b"", "send(\\x1b[2J\\xff)"),
    ],
)
def test_arguments(args, kwargs, shown):
    fields = [(b"task", b"send"), (b"args", args), (b"kwargs", kwargs)]
    assert task_call(fields) == shown


def test_an_entry_without_a_task_is_no_call():
    assert task_call([(b"args", b"[]"), (b"task", b"")]) is None


def test_a_long_call_is_cut():
    fields = [(b"task", b"send"), (b"args", b"[" + b"1," * 10**6 + b"1]")]
    assert task_call(fields, 12) == "send(1, 1, …"
