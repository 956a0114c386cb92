"""The program of a shard's process: a whole server, with one range of slots."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from contextlib import suppress
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Final

from felixresp import app
from felixresp.clock import seconds
from felixresp.commands.error_texts import not_rewritten
from felixresp.log import RESTARTED, log_line, restart_process, stop_was_requested
from felixresp.server.failover.shared_settings import SHARED_SETTINGS
from felixresp.server.net.event_loop import Loop
from felixresp.server.server import Server
from felixresp.shard_map import OwnShard
from felixresp.shards.child import DATA_UNUSABLE, SAVED, Child
from felixresp.storage.base import Misplaced, StoreError
from felixresp.storage.local.shards.shard_file import has_map, shard_directory
from felixresp.storage.local.shards.shard_identity import (
    has_data,
    read_identity,
    set_narrowed,
)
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
        return DATA_UNUSABLE if isinstance(error, app.DataError) else 1

    if not stop_was_requested():
        child.tell("SHUTDOWN=1")
    return 0


async def _serve(child: Child, shard: OwnShard) -> None:
    shard.on_map.append(partial(_check_place, shard))
    child.follow(shard.follow)
    settings = child.settings
    settings.on_save.append(partial(_tell_saved, child))
    folder = None if settings.store else _folder(Path(settings.dir), shard)

    def on_ready(server: Server) -> None:
        # ``narrowed`` lets the shard drop the keys of other slots. Clear it only after
        # a checkpoint without them, or the next start could find those keys and not be
        # allowed to drop them.
        if folder and shard.narrowed and server.dataset.save() is None:
            with suppress(OSError, Misplaced):  # On failure, the next start clears it.
                set_narrowed(folder, narrowed=False)
        _Reporter(child, server, shard).report()

    await app.serve(settings, lambda line: log_line(line, "info"), shard, on_ready)


def _folder(directory: Path, shard: OwnShard) -> Path:
    """Return the shard's folder, and note whether a split allows it to drop keys.
    Raises StartError."""
    try:
        folder = shard_directory(directory, shard.id)
        # A restarted shard must not start empty because its volume is gone. Without a
        # map, only the supervisor knows that the directory has had data.
        if RESTARTED in os.environ and not (has_map(directory) or has_data(directory)):
            msg = f"{directory} has no data any more; mount its volume, or put it back"
            raise app.StartError(msg)
        identity = read_identity(folder)
    except StoreError as error:
        raise app.StartError(str(error)) from None

    shard.narrowed = identity is not None and identity.narrowed
    return folder


def _tell_saved(child: Child) -> None:
    """Tell the supervisor which settings CONFIG REWRITE has saved. Raises CommandError.

    A saved ACL file needs no message: each process that starts reads it itself.
    """
    names = " ".join(child.settings.changed)
    if not child.tell(f"{SAVED}={names}"):
        reason = "the file is written, but the supervisor does not answer"
        raise not_rewritten(reason)


def _check_place(shard: OwnShard) -> None:
    row = shard.map.shard_or_clone(shard.id)
    if row is not None and row.place != shard.row.place:
        restart_process("the split has begun again in another PostgreSQL")
    if shard.last_slot >= 0 and not shard.is_mapped():  # Another shard has its slots.
        restart_process("the map no longer has this shard")


class _Reporter:
    """Tells the supervisor a primary's figures."""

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
            sum(map(server.dataset.keyspace.size, range(server.settings.databases))),
            round(rate),
            self._cross_slot_s,
            self._digest(),
            shard.last_slot - shard.first_slot + 1 if server.dataset.pruned else 0,
        )
        self._child.tell(f"REPORT={json.dumps(report)}")
        asyncio.get_running_loop().call_later(_REPORT_S, self.report)

    def _digest(self) -> str:
        """Hash the settings and users that all shards should share. The hash includes
        the secret, so that it gives no hint of the passwords."""
        settings = self._server.settings
        values = [settings.get(name) for name in SHARED_SETTINGS]
        users = sorted(bytes(user) for user in self._server.users.all())
        text = repr((self._shard.secret, values, users))
        return sha256(text.encode()).hexdigest()[:8]


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1])))
