"""From a server's data to eight shards on two nodes, under load and through kills.

Each eighth of the slots has a client that adds, reads and acknowledges entries through
a router, and a cron job that runs every second.
"""

from __future__ import annotations

import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, suppress
from itertools import pairwise
from math import inf
from os import kill
from pathlib import Path
from signal import SIGKILL
from threading import Event, Thread

from asyncpg import PostgresError
from redis.exceptions import RedisError

from felixresp.shard_map import parent_of
from felixresp.storage.postgresql.connection.connecting import schema_of
from tests.crash.load import Broken
from tests.shards.grow import data
from tests.shards.nodes import Node
from tests.support.postgresql import ALONE, Postgres, query, store_flags
from tests.support.server_process import ServerProcess, environment
from tests.support.wire import Wire, entry_ids

_BACKLOGS = [f"backlog {number}" for number in range(50)]
_PAGE = 5000
_WAIT_S = 180.0
_LONG_S = 1800.0  # For what takes longer with more data.
# How far a split is. From "asked" on it may end in spite of a kill.
_STAGES = "cloning", "announced", "asked", "handed over", "committed"
_DEPOSED = "another server has taken over"
_PRUNED = """
select from felixresp.shard join felixresp.report on shard = id
where pruned = last_slot - first_slot + 1
"""
_PROGRESS = """
select (select count(*) from felixresp.shard), cloned, split_to,
    exists(select from pg_locks where locktype = 'advisory' and granted
        and mode = 'ExclusiveLock' and objid::int = -1)
from felixresp.shard where id = {}
"""


def add_options(parser):
    parser.add_argument("--entries", type=int, default=1_000_000)
    parser.add_argument("--keys", type=int, default=0, help="strings, besides entries")
    parser.add_argument("--max-pause", type=float, default=inf, metavar="SECONDS")
    parser.add_argument("--shards", type=int, default=8)
    parser.add_argument("--kills", type=int, default=0, help="of owners and of grow")
    parser.add_argument("--second", action="store_true", help="onto another PostgreSQL")
    parser.add_argument("--seed", type=int, default=0)


class Client(Thread):
    def __init__(self, port, tag, stop):
        super().__init__(daemon=True)
        self.key, self._port, self._stop_now = f"load{{{tag}}}", port, stop
        self.added, self.acked, self.returned = set(), set(), set()
        self.answers_s, self.errors = [], Counter()

    def run(self):
        while not self._stop_now.is_set():
            try:
                with Wire(self._port) as wire:
                    while not self._stop_now.wait(0.01):
                        self._turn(wire)
            except RedisError as error:
                self.errors[type(error).__name__] += 1
                self._stop_now.wait(0.05)

    def _turn(self, wire):
        self.added.add(wire.call("XADD", self.key, "*", "f", "v" * 100))
        self.answers_s.append(time.monotonic())
        poll = "XREADGROUP", "GROUP", "g", "c", "COUNT", 10, "STREAMS", self.key, ">"
        if ids := entry_ids(wire.call(*poll)):
            self.returned |= self.acked.intersection(ids)
            wire.call("XACK", self.key, "g", *ids)
            self.acked.update(ids)

    @property
    def longest_pause_s(self):
        return max(later - earlier for earlier, later in pairwise(self.answers_s))


class Growth:
    """Runs ``grow``, and kills it and the owners."""

    def __init__(self, url, second, nodes, log, shards):
        self._shards = shards
        self._url, self._second, self._nodes, self._log = url, second, nodes, log
        self._process = None
        self.kills = Counter()

    def run(self, kills, dice):
        try:
            while (new := self._count()) < self._shards and kills > self.kills.total():
                left = kills - self.kills.total()
                for later in reversed(range(-(-left // (self._shards - new)))):
                    # The last split must last for all kills that are left.
                    early = _STAGES[: 2 if new == self._shards - 1 else 4]
                    stage = dice.choice(early if later else _STAGES)
                    victim = dice.choice(["grow", "owner", "both"])
                    if self._kill_at(new, stage, victim) == _STAGES[-1]:
                        break
                _wait(lambda new=new: self._stage(new) == len(_STAGES) - 1, "a split")
            self._start()
            _wait(lambda: self._process.poll() is not None, "grow", _LONG_S)
            if self._process.returncode:
                msg = "grow failed"
                raise Broken(msg)
        finally:
            self._end()

    def _kill_at(self, new, stage, victim):
        """Returns the stage that the split had reached: this one, or a later one."""

        def reached():
            index = self._stage(new)
            return index >= _STAGES.index(stage) and _STAGES[index]

        stage = _wait(reached, f"the stage {stage}")
        if victim != "owner":
            self._end()
        if victim != "grow":
            _wait(lambda: self._kill_owner(parent_of(new)), "an owner")
        self.kills[f"{victim} when {stage}"] += 1
        return stage

    def _kill_owner(self, shard):
        for port in self.owner_port(shard):
            (node,) = [n for n in self._nodes if n.shard_port(shard) == port]
            with suppress(KeyError, ProcessLookupError):
                kill(node.children()[f"shard {shard}"], SIGKILL)
                return True
        return False

    def owner_port(self, shard):
        """None or one."""
        rows = self._in_shard(
            shard,
            "select port from {0}.node n join {0}.partition p on p.node = n.id"
            " where seen > now() - interval '1 s'",
        )
        return [port for (port,) in rows]

    def _stage(self, new):
        """An index into _STAGES, or -1. It starts grow if that is not running."""
        self._start()
        parent = parent_of(new)
        ((count, asked, announced, runs),) = query(self._url, _PROGRESS.format(parent))
        if count > new:
            return 4
        if not runs:
            return -1
        if self._in_shard(parent, "select from {0}.partition where node = 'split'"):
            return 3
        if announced:
            return 2 if asked else 1
        return 0 if self._in_shard(new, "select from {0}.cluster") else -1

    def _in_shard(self, shard, statement):
        url = self._second if self._second and shard >= self._shards // 2 else self._url
        with suppress(PostgresError):  # Its tables are not there yet.
            return query(url, statement.format(schema_of(shard)))
        return []

    def is_pruned(self):
        """Whether all shards have dropped the keys of the others."""
        return len(query(self._url, _PRUNED)) == self._shards

    def _count(self):
        return query(self._url, "select count(*) from felixresp.shard")[0][0]

    def _start(self):
        if self._process is None:
            words = [
                "shards",
                "grow",
                self._url,
                str(self._shards),
                "--store-allow",
                *ALONE,
            ]
            words += ["--to", self._second] if self._second else []
            self._process = subprocess.Popen(
                [sys.executable, "-m", "felixresp", *words],
                stdout=self._log,
                stderr=self._log,
                env=environment(),
            )
        elif self._process.poll():
            msg = "grow failed"
            raise Broken(msg)

    def _end(self):
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None


def _wait(condition, what, wait_s=_WAIT_S):
    end_s = time.monotonic() + wait_s
    while not (found := condition()):
        if time.monotonic() > end_s:
            msg = f"waited in vain for {what}"
            raise Broken(msg)
        time.sleep(0.02 * wait_s / _WAIT_S)
    return found


def main(options):
    directory = Path(tempfile.mkdtemp(prefix="grow-"))
    with ExitStack() as stack:
        servers = [
            stack.enter_context(Postgres("max_connections = 200"))
            for _ in range(1 + options.second)
        ]
        urls = [server.url for server in servers]
        with ServerProcess.start(directory, *store_flags(urls[0])) as server:
            _fill(server.port, options)
            before = data.read(server.port)
            server.terminate()
        nodes = [stack.enter_context(Node(directory, 1, urls[0])) for _ in range(2)]
        log = stack.enter_context((directory / "grow.log").open("w"))
        growth = Growth(
            urls[0], urls[1] if options.second else "", nodes, log, options.shards
        )
        try:
            violations = _run(growth, nodes, before, options)
            if options.second:
                _serve_without(servers[1], nodes[0].port)
        except Broken as broken:
            violations = [str(broken)]
        for number, node in enumerate(nodes):
            (directory / f"node-{number}.log").write_text(node.log)
    print((directory / "grow.log").read_text(), end="")
    print(f"violations: {len(violations)}", *violations[:20], sep="\n  ")
    if violations:
        print(f"logs: {directory}")
        return 1
    shutil.rmtree(directory)
    return 0


def _serve_without(second, port):
    """Raises Broken unless shard 0 takes writes for longer than a lease lasts."""

    def write():
        with suppress(RedisError), Wire(port) as wire:
            return wire.call("INCR", f"writes{{{data.TAGS[0]}}}")
        return 0

    second.stop("immediate")
    end_s = time.monotonic() + 6
    _wait(lambda: write() and time.monotonic() > end_s, "the first PostgreSQL's shards")
    print("shard 0 goes on while the second PostgreSQL is down")


def _fill(port, options):
    data.fill(port, durable_claims=options.kills > 0)
    with Wire(port) as wire:
        for tag in data.TAGS:
            wire.call("XGROUP", "CREATE", f"load{{{tag}}}", "g", 0, "MKSTREAM")
            line = "* * * * * *", "STAMP", "at", "FIELDS", "f", "v"
            wire.call("XCRON", "SET", f"ticks{{{tag}}}", "tick", *line)
        for key in _BACKLOGS:
            adds = [
                ("XADD", key, id_, "f", value)
                for id_, (_, value) in _backlog(key, options.entries)
            ]
            for at in range(0, len(adds), _PAGE):
                wire.call_many(adds[at : at + _PAGE])
        for at in range(0, options.keys, _PAGE):
            numbers = range(at, min(at + _PAGE, options.keys))
            wire.call("MSET", *(word for n in numbers for word in (f"string:{n}", n)))


def _backlog(key, entries):
    numbers = range(1, entries // len(_BACKLOGS) + 1)
    return [[b"%d-0" % n, [b"f", f"{key}{n:090}".encode()]] for n in numbers]


def _run(growth, nodes, before, options):
    """Print the figures, and return the violations. Raises Broken."""
    stop = Event()
    clients = [Client(nodes[n % 2].port, tag, stop) for n, tag in enumerate(data.TAGS)]
    for client in clients:
        client.start()
    try:
        _wait(lambda: all(client.answers_s for client in clients), "the clients")
        began_s = time.monotonic()
        growth.run(options.kills, random.Random(options.seed))
        grown_s = time.monotonic()
        _wait(growth.is_pruned, "the other halves' keys to go", _LONG_S)
        ended_s = time.monotonic()
        _wait(lambda: all(c.answers_s[-1] > ended_s for c in clients), "the clients")
    finally:
        stop.set()
        for client in clients:
            client.join()
    print(f"from 1 to {options.shards} shards in {grown_s - began_s:.1f} s")
    print(f"the other halves' keys were gone {ended_s - grown_s:.1f} s later")
    print(f"kills: {growth.kills.total()}", dict(sorted(growth.kills.items())))
    print(f"entries added meanwhile: {sum(len(client.added) for client in clients)}")
    pause_s = max(client.longest_pause_s for client in clients)
    deposed = sum(node.log.count(_DEPOSED) for node in nodes)
    print(f"longest pause: {pause_s:.2f} s; owners deposed: {deposed}")
    stalls = [f"a pause of {pause_s:.2f} s"] * (pause_s > options.max_pause)
    if deposed and not options.kills:
        stalls.append(f"{deposed} owners were deposed")
    print("clients' errors:", dict(sum((c.errors for c in clients), Counter())))

    def check():  # Shards may still be moving to their own nodes.
        with suppress(RedisError):
            ports = [
                port for id_ in range(options.shards) for port in growth.owner_port(id_)
            ]
            if len(ports) == options.shards:
                found = _violations(nodes[0].port, ports, clients, before, options)
                return [list(found)]
        return None

    return stalls + _wait(check, "all shards to answer")[0]


def _count_keys(wire, pattern):
    cursor, found = b"", set()
    while cursor != b"0":
        cursor, keys = wire.call("SCAN", cursor or 0, "MATCH", pattern, "COUNT", _PAGE)
        found.update(keys)
    return len(found)


def _violations(port, shard_ports, clients, before, options):
    for id_, db, key in data.misplaced(shard_ports):
        yield f"shard {id_} has {key!r} of database {db}, which is another's"
    yield from (
        f"port {p} lacks scripts" for p in shard_ports if not data.has_scripts(p)
    )
    after = data.read(port)
    for at in sorted(before.keys() | after.keys()):
        if before.get(at) != after.get(at):
            yield f"{at} has changed"
    with Wire(port) as wire:
        for key in _BACKLOGS:
            if wire.call("XRANGE", key, "-", "+") != _backlog(key, options.entries):
                yield f"{key} has changed"
        if (strings := _count_keys(wire, "string:*")) != options.keys:
            yield f"{strings} of {options.keys} strings are left"
        for client in clients:
            stored = {id_ for id_, _ in wire.call("XRANGE", client.key, "-", "+")}
            if lost := client.added - stored:
                yield f"{client.key} has lost {len(lost)} entries"
            if client.returned:
                yield f"{client.key}: {len(client.returned)} came back after their XACK"
        for tag in data.TAGS:
            ticks = wire.call("XRANGE", f"ticks{{{tag}}}", "-", "+")
            stamps = [fields[-1] for _, fields in ticks]
            if not stamps or len(set(stamps)) < len(stamps):
                yield f"the cron job of {tag} ran twice for one time, or never"
