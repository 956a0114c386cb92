"""The two brokers of the table, with the same methods. Both sync every write."""

from __future__ import annotations

from contextlib import ExitStack

import redis

from conformance.servers import authority
from tests.support.postgresql import Postgres, store_flags
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S, until


def _ask(server, *words):
    options = {"protocol": 3, "decode_responses": True, "socket_timeout": WAIT_S}
    with redis.Redis(HOST, server.port, **options) as client:
        return client.execute_command(*words)


class Broker(ExitStack):
    def __init__(self, folder):
        super().__init__()
        self._folder = folder
        self.primary = self.standby = None

    def url(self, *servers):
        return ";".join(f"{self.scheme}://{HOST}:{one.port}" for one in servers)

    def start(self, *flags):
        """Start the primary: after the first time, on the same port and data."""
        port = self.primary.port if self.primary else free_port()
        self.primary = self._server(port, *flags)

    def fail_over(self):
        self.primary.kill()
        self.primary, self.standby = self.standby, None

    def open_polls(self):
        return _ask(self.primary, "INFO")["blocked_clients"]

    def _server(self, port, *flags):
        data = self._folder / f"data-{port}"
        data.mkdir(exist_ok=True)
        return self.enter_context(self._process(data, port, flags))


class Felixresp(Broker):
    scheme = "felixresp"

    def settings(self, options):
        return {"broker_transport_options": options}

    def start_pair(self):
        flags = store_flags(self.enter_context(Postgres()).url)
        self.start(*flags)
        self.standby = self._server(free_port(), *flags)

    def fail_over(self):
        super().fail_over()
        until(lambda: self.primary.logged(" ready on "))

    def is_drained(self):
        return self._group()["backlog"] == 0

    def unacked(self):
        return self._group()["in-flight"]

    def _group(self):
        return _ask(self.primary, "XGROUP DESCRIBE", "celery", "workers")

    def _process(self, data, port, flags):
        return ServerProcess.start(data, *flags, port=port)


class Redis(Broker):
    scheme = "redis"

    def settings(self, _options):
        return {"configure": False}

    def start_pair(self):
        self.start("--repl-diskless-sync-delay", "0")
        source = "--replicaof", HOST, str(self.primary.port)
        self.standby = self._server(free_port(), *source)
        until(lambda: _ask(self.standby, "INFO")["master_link_status"] == "up")

    def fail_over(self):
        """Redis at its best: the replica has every write."""
        written = _ask(self.primary, "INFO")["master_repl_offset"]
        until(lambda: _ask(self.standby, "INFO")["slave_repl_offset"] >= written)
        super().fail_over()
        _ask(self.primary, "REPLICAOF", "NO", "ONE")

    def is_drained(self):
        """Without the unacked tasks, which kombu gives back only after an hour."""
        return _ask(self.primary, "LLEN", "celery") == 0

    def unacked(self):
        return _ask(self.primary, "HLEN", "unacked")

    def _process(self, data, port, flags):
        program = str(authority())
        flags = "--bind", HOST, *flags
        return ServerProcess.start_redis(data, *flags, port=port, program=program)
