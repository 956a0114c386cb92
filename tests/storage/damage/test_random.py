"""After a flipped bit or a zeroed page the data is whole, or its loss is named, or the
server names the repair, which mends it. FELIXRESP_DAMAGE_ROUNDS tries more."""

from __future__ import annotations

import os
import re
import shlex
import shutil
from contextlib import suppress
from random import Random

import pytest
from redis.exceptions import ConnectionError as Disconnected
from redis.exceptions import RedisError

from tests.storage.damage import contents, faults
from tests.storage.damage.contents import number
from tests.support import fork_server
from tests.support.seeds import SEED, rounds
from tests.support.server_process import DidNotStart, ServerProcess
from tests.support.sweeps import long_after
from tests.support.wire import Wire

ROUNDS = int(os.environ.get("FELIXRESP_DAMAGE_ROUNDS", rounds(2)))
LOSS = re.compile(r"dropped:|repeated:|rebuilt:|unknown:|are lost")
UNKNOWN_KEYS = re.compile(r"unreadable keys|recovered:")


class Refused(Exception):
    """Has the server's log."""


def read(port):
    for _ in range(20):
        with suppress(Disconnected):  # A reply had promised entries that are lost.
            return contents.read(port)
    raise Disconnected


def serve(directory, said):
    """Return what a server has. It must keep that through checkpoints that reuse the
    free pages, and a reload."""
    try:
        server = ServerProcess.start(directory, *contents.FLAGS)
    except DidNotStart as refusal:
        raise Refused(str(refusal)) from None
    found = None
    with server, suppress(RedisError), Wire(server.port) as wire:
        for key in wire.call("KEYS", "new-*"):
            wire.call("DEL", key)
        first = read(server.port)
        wire.call("SAVE")
        contents.fill(wire, "new", 120)
        wire.call_many([("SAVE",), ("DEL", *wire.call("KEYS", "new-*"))])
        wire.call("DEBUG", "RELOAD")
        found = contents.read(server.port)
        assert found == first
    said += server.lines
    if found is None:
        raise Refused("\n".join([f"status {server.process.poll()}", *server.lines]))
    return found


def repair(refusal, directory):
    commands = re.findall(r"`felixresp ([^`]*)`", refusal)
    assert commands, refusal
    assert shlex.split(commands[-1]) == ["repair", str(directory)]
    done = fork_server.run("repair", str(directory), "--yes")
    assert done.returncode == 0, done.stdout + done.stderr
    return (done.stdout + done.stderr).splitlines()


def is_named(fact, said, kept_keys, checkpointed):
    """Whether a line names a fact that is lost, as closely as the damage allows."""
    for line in filter(LOSS.search, said):
        if UNKNOWN_KEYS.search(line) and fact.key not in kept_keys:
            return True
        if "of the journal" in line and fact not in checkpointed:
            return True
        if repr(fact.key) in line:
            ids = re.search(r"(\d+-\d+) to (\d+-\d+)", line)
            if ids is None or (
                re.fullmatch(rb"\d+-\d+", fact.id)
                and number(ids[1]) <= number(fact.id) <= number(ids[2])
            ):
                return True
    return False


@pytest.mark.slow
@pytest.mark.parametrize("round_", long_after(1, range(ROUNDS)))
@pytest.mark.parametrize("kind", faults.KINDS)
def test_damage_is_never_silent(kind, round_, originals, tmp_path):
    original, before = originals[
        "killed" if kind == "journal" or round_ % 2 else "stopped"
    ]
    directory, said = shutil.copytree(original, tmp_path / "my data"), []
    print(faults.strike(directory, kind, Random(f"{SEED} {kind} {round_}")))

    try:
        after = serve(directory, said)
    except Refused as refusal:
        print(refusal)
        said += repair(str(refusal), directory)
        after = serve(directory, said)

    print(*said, sep="\n")
    # What has lost its name comes back under another, but never as finished.
    known = {fact[1:] for fact in before}
    # Only a dead letter may count as finished. Its loss must be named, like any other.
    letters = {(fact.key, fact.id) for fact in before - after if "dead" in fact.kind}
    assert not sorted(
        fact
        for fact in after - before
        if not ("recovered:" in fact.key and fact[1:] in known)
        and not fact.id.startswith(b"recovered:")
        and not (fact.kind == "finished" and (fact.key, fact.id) in letters)
    )[:5]
    keys, checkpointed = {fact.key for fact in after}, originals["stopped"][1]
    assert not sorted(
        fact for fact in before - after if not is_named(fact, said, keys, checkpointed)
    )[:5]
    shutil.rmtree(tmp_path)
