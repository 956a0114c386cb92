"""The program of a shard's process: a whole server, with one range of slots."""

from __future__ import annotations

import asyncio
import json
import sys
from functools import partial
from hashlib import sha256
from typing import Final

from felixresp import app
from felixresp.clock import seconds
from felixresp.config import SETTINGS
from felixresp.log import log_line, restart_process, stop_was_requested
from felixresp.server.net.event_loop import Loop
from felixresp.server.server import Server
from felixresp.shard_map import OwnShard
from felixresp.shards.child import Child
from felixresp.storage.survey import Report

_REPORT_S: Final = 2.0


def main(id_: int) -> int:
    child = Child(f"shard {id_}")
    child.settings.redirect_port += id_
    first_map = child.wait_for(lambda found: found.shard_or_clone(id_) is not None)
    shard = OwnShard(id_, child.secret, first_map)
    try:
        with asyncio.Runner(loop_factory=Loop) as runner:
            runner.run(_serve(child, shard))
    except app.StartError as error:
        log_line(str(error), "error")
        return 1
    if not stop_was_requested():
        child.tell("SHUTDOWN=1")
    return 0


async def _serve(child: Child, shard: OwnShard) -> None:
    shard.on_map.append(partial(_check_place, shard))
    child.follow(shard.follow)
    await app.serve(
        child.settings,
        lambda line: log_line(line, "info"),
        shard,
        lambda server: _Reporter(child, server, shard).report(),
    )


def _check_place(shard: OwnShard) -> None:
    row = shard.map.shard_or_clone(shard.id)
    if row is not None and row.place != shard.row.place:
        restart_process("the split has begun again in another PostgreSQL")
    if shard.last_slot >= 0 and not shard.is_mapped():  # Another shard has its slots.
        restart_process("the map no longer has this shard")


class _Reporter:
    """Tells the supervisor an owner's figures."""

    def __init__(self, child: Child, server: Server, shard: OwnShard) -> None:
        self._child = child
        self._server = server
        self._shard = shard
        self._reported_s = seconds() - _REPORT_S
        self._commands = self._cross_slot_requests = self._cross_slot_s = 0

    def report(self) -> None:
        server, shard, now_s = self._server, self._shard, seconds()
        commands = server.statistics.total
        rate = max(commands - self._commands, 0) / (now_s - self._reported_s)
        self._commands, self._reported_s = commands, now_s
        if shard.cross_slot_requests != self._cross_slot_requests:
            self._cross_slot_requests = shard.cross_slot_requests
            self._cross_slot_s = server.clock.wall_ms() // 1000
        report = Report(
            sum(map(len, server.partition.keyspace.databases)),
            round(rate),
            self._cross_slot_s,
            self._digest(),
            shard.last_slot - shard.first_slot + 1 if server.partition.pruned else 0,
        )
        self._child.tell(f"REPORT={json.dumps(report)}")
        asyncio.get_running_loop().call_later(_REPORT_S, self.report)

    def _digest(self) -> str:
        """Keyed with the secret, because passwords go into it."""
        settings = self._server.settings
        values = [
            settings.get(name)
            for name, row in SETTINGS.items()
            if not (row.fixed or row.local)
        ]
        users = sorted(bytes(user) for user in self._server.users.all())
        return sha256(repr((self._shard.secret, values, users)).encode()).hexdigest()[
            :8
        ]


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1])))
