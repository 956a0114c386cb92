"""``felixresp copy`` of names and steps, whose expiry each server moves by itself."""

from __future__ import annotations

from felixresp.cli.copy import command
from felixresp.job_format import name_key
from tests.cli.copy.servers import FELIXRESP, Copier, Raw

NAME = name_key("jobs", b"task", b"name")
STEPS = "{jobs}:result:a:steps"


def fill(ask):
    ask("XGROUP", "CREATE", "jobs", "workers", 0, "MKSTREAM")
    entry_id, _ = ask("XADDONCE", "jobs", NAME, 10**6, "a", "*", "id", "a").split()
    ask("HSET", STEPS, "entry", entry_id)
    ask("PEXPIRE", STEPS, 10**6)


def test_they_arrive_after_their_stream(pair, tmp_path, monkeypatch):
    source, target = pair(FELIXRESP, FELIXRESP)
    fill(Raw(source))
    pages = [NAME.encode(), STEPS.encode()], [b"jobs"]
    monkeypatch.setattr(command, "key_pages", lambda *_: iter(pages))
    copy_keys, copied = command._Copy._copy_keys, []

    def noting(self, keys):
        copied.append(list(keys))
        copy_keys(self, keys)

    monkeypatch.setattr(command._Copy, "_copy_keys", noting)

    Copier(tmp_path, source, target)()

    assert copied == [pages[1], pages[0]]
    for key in NAME, STEPS:
        assert Raw(target)("PEXPIRETIME", key) > Raw(source)("PEXPIRETIME", key)


def test_a_moved_expiry_is_no_change_by_a_client(pair, tmp_path):
    source, target = pair(FELIXRESP, FELIXRESP)
    fill(Raw(source))
    copy = Copier(tmp_path, source, target)
    copy()
    for key in NAME, STEPS:
        Raw(target)("PEXPIRE", key, 10**7)
    Raw(source)("HSET", STEPS, "step:charge", "{}")

    copy()

    assert Raw(target)("HGET", STEPS, "step:charge") == b"{}"
