"""Give a restarted shard the settings that CONFIG SET gave all shards.

A data directory does not store these settings, so the shard takes them from the other
shards, which send them in their first answer on each link.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from felixresp.commands.args import Args
from felixresp.commands.context import Client, Context
from felixresp.commands.error_texts import CommandError
from felixresp.commands.operations.settings import set_
from felixresp.log import log_line
from felixresp.shard_map import OwnShard

if TYPE_CHECKING:
    from felixresp.server.server import Server


def dump_settings(shard: OwnShard) -> bytes:
    return json.dumps(shard.common_settings).encode()


def take_settings(server: Server, shard: OwnShard, dumped: bytes) -> None:
    """Apply the other shards' settings that this process has not been given yet."""
    for name, text in json.loads(dumped).items():
        if name not in shard.common_settings:
            shard.common_settings[name] = text
            _set(server, name, text)


def _set(server: Server, name: str, text: str) -> None:
    settings, dataset = server.settings, server.dataset
    if name == "requirepass":  # The password itself comes with the users.
        settings.set(name, text)
        settings.changed.add(name)
        return

    client = Client(0, server.users.default, server.clock.now_ms())
    ctx = Context(dataset.keyspace, settings, server, client, server.space)
    now_ms = server.read_clock(ctx)
    try:
        set_(ctx, Args([name.encode(), text.encode("utf-8", "surrogateescape")], 0))
    except CommandError as error:
        reason = error.text.decode(errors="replace")
        log_line(f"a setting of the other shards is not in effect here: {reason}")
    dataset.take_changes(now_ms)
