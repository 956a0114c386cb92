"""A PostgreSQL primary and two standbys, each on a host of its own."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any, Self

from tests.crash.partitions.hosts import DATABASES, POSTGRESQL_PORT, without
from tests.shards.network import SUBNET, Network, address_of
from tests.support.postgresql import Postgres, query

_SETTINGS = "listen_addresses = '*'", "shared_buffers = 32MB"
_SYNCHRONOUS = "synchronous_standby_names = 'ANY 1 (*)'"
_ROLE = "felix"  # No superuser.
_POSITION = "select greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())"
_ADDRESSES = ",".join(f"{address_of(host)}:{POSTGRESQL_PORT}" for host in DATABASES)
URL = f"postgresql://{_ROLE}@{_ADDRESSES}/postgres?target_session_attrs=read-write"


class Databases:
    """``primary`` is the host of the primary. Unless it is ``synchronous``, a promotion
    can lose commits."""

    def __init__(self, network: Network, *, synchronous: bool) -> None:
        self._network = network
        self.primary, *standbys = DATABASES
        settings = [*_SETTINGS, _SYNCHRONOUS] if synchronous else _SETTINGS
        with network.on(self.primary):
            first = Postgres(*settings, port=POSTGRESQL_PORT, trusts=SUBNET)
        self._servers = {self.primary: first}
        with ExitStack() as stack:
            stack.push(self)
            self.query(f"create role {_ROLE} login")
            self.query(f"alter database postgres owner to {_ROLE}")
            for host in standbys:
                self.add_standby(host)
            stack.pop_all()

    def query(self, statement: str, host: int = 0) -> list[tuple[Any, ...]]:
        """By default at the primary. No fault of the network is in its way."""
        host = host or self.primary
        with self._network.on(host):
            return query(self._servers[host].url, statement)

    def add_standby(self, host: int) -> None:
        source = self._servers[self.primary]
        with self._network.on(host):
            self._servers[host] = source.standby(
                f"host{host}", POSTGRESQL_PORT, address_of(self.primary)
            )

    def remove(self, host: int) -> None:
        """Crash that server, and delete its data."""
        with self._servers.pop(host):
            pass

    def crash_and_restart(self) -> None:
        server = self._servers[self.primary]
        server.stop("immediate")
        with self._network.on(self.primary):
            server.start()

    def promote(self) -> None:
        """Promote the standby that got furthest, and point the other one at it."""
        standbys = without(self.primary, DATABASES)
        behind, ahead = sorted(standbys, key=lambda host: self.query(_POSITION, host))
        self._servers[ahead].promote()
        self.primary = ahead
        source = f"host={address_of(ahead)} port={POSTGRESQL_PORT} user=postgres"
        self.query(f"alter system set primary_conninfo = '{source}'", behind)
        self.query("select pg_reload_conf()", behind)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with ExitStack() as stack:
            for server in self._servers.values():
                stack.push(server)
