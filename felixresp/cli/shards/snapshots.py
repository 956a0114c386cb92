"""Start a backup on every shard, with snapshots of one moment.

Each shard takes its snapshot as it pauses writes. None is resumed until all have
answered, and each then says whether its pause has lasted. If all have, no shard took a
write between its own snapshot and the last one. No clocks are compared.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from copy import copy

from felixresp.cli.backup_download import (
    NO_BACKUP,
    PATIENCE_S,
    POLL_S,
    UPGRADE,
    Source,
    ask_patiently,
    ask_together,
    start,
)
from felixresp.client.errors import FatalError, ReplyError
from felixresp.clock import SystemClock, seconds
from felixresp.shard_map import name_shards
from felixresp.tools.queries.connection import Client, checked

_ATTEMPTS = 3
_CHECKPOINT_S = 600.0  # How long the running checkpoints may take.


def shard_ports(server: Client) -> list[int]:
    """Return the shards' ports, or an empty list unless there are several shards."""
    reply = ask_patiently(server, "SHARDS")
    return [] if _is_unknown(reply) else list(checked([reply])[0])


def start_all(server: Client, ports: list[int], stack: ExitStack) -> list[Source]:
    """Start a backup on each shard, over a connection of its own: a router serves one
    request of a connection at a time.

    The shards start in order, so that of two concurrent backups only one is refused.
    """
    # Close first, so that each copy of the client opens its own connection.
    server.close()
    sources = []
    for id_ in range(len(ports)):
        client = stack.enter_context(closing(copy(server)))
        try:
            sources.append(Source(_start_shard(client, ports, id_, stack), id_))
        except (FatalError, ReplyError) as error:
            msg = f"shard {id_} cannot be backed up: {error}"
            raise FatalError(msg) from None
    return sources


def _start_shard(
    server: Client, ports: list[int], id_: int, stack: ExitStack
) -> Client:
    """Start one shard's backup, and return the connection that has it.

    A router passes the request on, and a shard redirects it.
    """
    word = f"{id_}/{len(ports)}"
    try:
        start(server, word)
    except ReplyError as error:
        reply = error
    else:
        return server

    server.close()
    if str(reply).startswith("MOVED "):
        host, _, port = str(reply).rsplit(maxsplit=1)[-1].rpartition(":")
        shard = stack.enter_context(closing(_connect(server, int(port), host)))
        start(shard, word)
        return shard

    if not _is_unknown(reply):
        raise reply

    # An earlier release cannot start a backup by shard number: use the shard's port.
    shard = stack.enter_context(closing(_connect(server, ports[id_])))
    if (found := shard_ports(shard)) != ports:
        msg = f"{shard.name} is not a shard of {server.name}, or the shards changed"
        raise FatalError(msg if found else UPGRADE)
    start(shard)
    return shard


def _connect(server: Client, port: int, host: str = "") -> Client:
    try:
        return server.at_port(port, host)
    except FatalError as error:
        msg = (
            f"{error}; that is a shard's own port, which has TLS if the node has a"
            " tls-port: see that the shard is up, and can be reached from here"
        )
        raise FatalError(msg) from None


def synchronize(sources: Sequence[Source]) -> bool:
    """Replace the snapshots by ones of a single moment. Returns False if a node's
    release cannot do that."""
    # A router of an earlier release sends PREPARE to the wrong shard, which answers
    # that this connection has no backup. A shard that has just restarted answers the
    # same, but then READ fails too.
    supported = [
        source
        for source, reply in ask_together(sources, "PREPARE").items()
        if not (_is_unknown(reply) or str(reply).startswith(NO_BACKUP))
    ]
    if len(supported) < len(sources):
        for source in supported:
            start(source.client, f"{source.shard}/{len(sources)}")
        return False

    for _ in range(_ATTEMPTS):
        _prepare(sources)
        ask_together(sources, "PAUSE")
        if not (not_paused := _unconfirmed(ask_together(sources, "RESUME"))):
            return True

    names = name_shards([sources.index(source) for source in not_paused]).decode()
    msg = (
        f"the backup was not completed: in {_ATTEMPTS} attempts the shards were never"
        f" all paused at once (last not {names}); look for slow commands in SLOWLOG, or"
        " run it closer to the nodes"
    )
    raise FatalError(msg)


def _prepare(sources: Sequence[Source]) -> None:
    """Wait until all can take a snapshot at once, so that no pause waits for a
    checkpoint, or for a shard that is down."""
    began_s = seconds()
    while waiting := _unconfirmed(replies := ask_together(sources, "PREPARE")):
        waited_s = seconds() - began_s
        for source in waiting:
            if waited_s > (PATIENCE_S if replies[source] else _CHECKPOINT_S):
                raise source.failure(replies[source] or "its checkpoint does not end")
        SystemClock().sleep(POLL_S)


def _unconfirmed(replies: Mapping[Source, object]) -> list[Source]:
    """Return the sources that did not answer 1. Raises at any error but BUSY."""
    for source, reply in replies.items():
        if isinstance(reply, ReplyError) and not str(reply).startswith("BUSY"):
            raise source.failure(reply)
    return [source for source, reply in replies.items() if reply != 1]


def _is_unknown(reply: object) -> bool:
    """Whether the server's release lacks the subcommand."""
    return isinstance(reply, ReplyError) and str(reply).endswith("syntax error")
