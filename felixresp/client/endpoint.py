"""One end of a copy or a backup: felixresp, Redis or Valkey, and what it can do."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Any

from felixresp.client.connection import Client, Request, packed
from felixresp.client.errors import FatalError, ReplyError

_OLDEST = 7
_GONE = "no such key", "WRONGTYPE", "NOGROUP", "The XGROUP subcommand requires the key"


class Endpoint(Client):
    """Raises Stopped when it cannot be reached, is too old, or holds no data."""

    def __init__(self, url: str, variable: str) -> None:
        super().__init__(url, variable)
        try:
            self._identify()
        except BaseException:
            self.close()
            raise

    def _identify(self) -> None:
        info = self._info("INFO", "server")
        # Another database of the same server is another place.
        self.place = (info["run_id"], self.url.database) if "run_id" in info else None
        if info:
            self.is_felixresp = "felixresp_version" in info
            version = info.get("redis_version", "0")
            self._mode = info.get("redis_mode") or info.get("server_mode")
        else:  # INFO is in @dangerous, which many users lack. Every user has HELLO.
            hello = pairs(self.ask("HELLO", 2))
            self.is_felixresp = self._knows("XDLQ")
            version, self._mode = hello[b"version"].decode(), hello[b"mode"].decode()
        if self._mode == "sentinel":
            msg = f"{self.name} is a Sentinel: name the server that has the data"
            raise FatalError(msg)
        major = version.partition(".")[0]
        if major.isdecimal() and int(major) < _OLDEST:
            msg = f"{self.name} is Redis {version}: update it to 7.0 or later first"
            raise FatalError(msg)

    @cached_property
    def has_nack(self) -> bool:
        """Redis has XNACK from 8.8 on."""
        return self._knows("XNACK")

    @cached_property
    def is_shard(self) -> bool:
        """A node of a Redis Cluster in which other nodes may have keys too."""
        if self._mode != "cluster" or self.is_felixresp:
            return False
        info = self._info("CLUSTER", "INFO")
        return (info.get("cluster_size"), info.get("cluster_slots_ok")) != (
            "1",
            "16384",
        )

    def other_databases(self) -> Sequence[str]:
        """Those that have keys, but for the one that is used."""
        names = self._info("INFO", "keyspace")
        return [name for name in names if name != f"db{self.url.database}"]

    def _knows(self, command: str) -> bool:
        """Without arguments it does nothing. Not every user may run COMMAND INFO."""
        (reply,) = self.ask_all([(command,)])
        return not str(reply).startswith("unknown command")

    def _info(self, *words: str) -> dict[str, str]:
        """The fields of the reply; none if the command is refused."""
        (reply,) = self.ask_all([words])
        if not isinstance(reply, bytes):
            return {}
        lines = reply.decode("utf-8", "replace").splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)


def ask_each(
    endpoints: Sequence[Endpoint], requests: Iterable[Request]
) -> list[list[Any]]:
    """The same of several servers, which work on it at the same time."""
    each = [packed(words) for words in requests]
    for endpoint in endpoints:
        endpoint.send(b"".join(each))
    return [endpoint.receive(len(each)) for endpoint in endpoints]


def is_gone(reply: object) -> bool:
    """The key or group was deleted or replaced since it was listed."""
    return isinstance(reply, ReplyError) and str(reply).startswith(_GONE)


def pairs(reply: Sequence[Any]) -> dict[bytes, Any]:
    """Of a map as RESP2 has it: names and values in a row."""
    return dict(zip(reply[::2], reply[1::2], strict=True))
