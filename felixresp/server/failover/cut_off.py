"""Fail ``ping --ready``, and refuse new connections, while this server cannot serve
clients and another one can.

This is for a primary or standby without shards. It has a thread of its own, because a
primary's event loop may be blocked while it waits for PostgreSQL.
"""

from __future__ import annotations

import asyncio
import json
import os
from threading import Thread
from typing import Final

from felixresp.clock import boot_seconds
from felixresp.config import Settings
from felixresp.log import RESTART_ENVIRONMENT
from felixresp.server.failover.peer_checks import Address, PeerChecks, report_fault
from felixresp.server.failover.relay import Relay
from felixresp.server.net.client_ports import ClientPorts
from felixresp.server.tls.certificates import Certificates
from felixresp.storage.postgresql.connection.resolver import run_with_resolver
from felixresp.storage.shared import SharedStore

# An environment variable passes the peers on through a restart in place, after which
# PostgreSQL may not be there to name them.
_PEERS: Final = "FELIXRESP_PEERS"
_CHECK_S: Final = 0.5
# The time allowed for reconnecting to PostgreSQL, and beyond the lease for a failover.
_GRACE_S: Final = 3.0


class CutOffWatch:
    def __init__(
        self,
        store: SharedStore,
        relay: Relay,
        settings: Settings,
        certificates: Certificates | None,
        ports: ClientPorts,
    ) -> None:
        self._ports = ports
        self._store = store
        self._relay = relay
        self._settings = settings
        self._checks = PeerChecks(certificates)
        inherited = json.loads(os.environ.get(_PEERS, "[]"))
        self._peers: list[Address] = [(host, port) for host, port in inherited]
        self._had_lease_s = self._reached_s = boot_seconds()

    def start(self) -> None:
        """Start the thread that checks, which runs until the process ends."""
        Thread(target=self._run, name="peers", daemon=True).start()

    def _run(self) -> None:
        run_with_resolver(self._keep_checking())

    async def _keep_checking(self) -> None:
        fault = ""
        while True:
            await asyncio.sleep(_CHECK_S)
            if lease_until_s := self._store.lease_until_s:
                self._peers = [(peer.host, peer.port) for peer in self._store.peers]
                RESTART_ENVIRONMENT[_PEERS] = json.dumps(self._peers)

            if boot_seconds() <= lease_until_s:
                self._had_lease_s = boot_seconds()
                fault = await self._why_primary_is_unreachable()
            elif boot_seconds() > self._had_lease_s + _GRACE_S and self._peers:
                own = filter(None, [self._relay.primary])
                fault = await self._checks.why_cut_off(own, self._peers, fault)
                self._reached_s = boot_seconds()
                if boot_seconds() <= self._store.lease_until_s:
                    fault = ""  # PostgreSQL came back during the check.

            report_fault(fault)
            self._ports.refuse(bool(fault))

    async def _why_primary_is_unreachable(self) -> str:
        """Return why this standby cannot reach the primary; empty if there is no fault.

        A fault is reported only after a lease and the grace. A dead primary would have
        been replaced by then, so this one is alive, and the network is at fault.
        """
        relay = self._relay
        primary = relay.primary
        if primary is None or primary == relay.reached:
            self._reached_s = boot_seconds()
            return ""

        if await self._checks.accepts(primary):
            relay.reached, self._reached_s = primary, boot_seconds()
        elif relay.primary != primary:  # This or another server has taken over.
            self._reached_s = boot_seconds()

        patience_s = self._settings.primary_lease_ms / 1000 + _GRACE_S
        if boot_seconds() < self._reached_s + patience_s:
            return ""
        return f"it cannot reach the primary at {primary.host}:{primary.port}"
