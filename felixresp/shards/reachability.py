"""Which other nodes answer this one at their announced addresses, and whether this
node's clients are worse off than theirs."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from itertools import compress, starmap
from math import inf
from typing import Final

from felixresp.clock import seconds
from felixresp.log import log_line
from felixresp.server.failover.peer_checks import (
    ALONE,
    Address,
    PeerChecks,
    report_fault,
)
from felixresp.server.net.client_ports import ClientPorts
from felixresp.shards import placement
from felixresp.shards.isolation import isolated_nodes
from felixresp.storage.survey import Machine, Running, Survey, node_of

_TICK_S: Final = 0.1
_CHECK_S: Final = 1.0
_UNREACHABLE_S: Final = 3.0  # Long enough for a crashed node to count as dead instead.
# A node stops counting as unreachable after this long without a process at the ports
# that failed, since they cannot be probed then.
_FORGET_S: Final = 30.0
# A new node waits this long for another node's first answer. That is enough to isolate
# an unreachable node, and to move its shards.
_FIRST_ANSWER_S: Final = 15.0
_STALE_S: Final = 3.0  # A survey may be this old because of a reconnect.


class _Peer:
    def __init__(self) -> None:
        self.joined_s = self.asked_s = seconds()
        self.failing_since_s = inf
        # The ports that did not answer, of the node's present and former primaries.
        self.closed_ports: set[int] = set()
        self.has_answered = self.is_unreachable = False


class Reachability:
    """Probes the other nodes, and refuses clients while they would fare better there.

    ``wake`` is called when a *successor*, a standby that is to get a shard, was probed.
    Only the ``router_ports`` ever refuse connections. The shards' ports stay open,
    because a node gets its shards back by answering there.
    """

    def __init__(
        self,
        checks: PeerChecks,
        here: Machine,
        survey: Survey,
        wake: Callable[[], object],
        router_ports: ClientPorts,
    ) -> None:
        self._router_ports = router_ports
        self._checks = checks
        self._here = here
        self._wake = wake

        self._peers: dict[Machine, _Peer] = {}
        self._fresh_s: dict[int, float] = {}  # When each shard was last surveyed.
        # By shard: why this node is cut off from it, or an empty string.
        self._cut_off: dict[int, str] = {}
        self._successors: set[Address] = set()  # Successors that are to be probed.
        self._answered_s: dict[Address, float] = {}  # When each successor answered.
        # The time and the peers of the last survey in which any shard had a live
        # primary.
        self._had_primary_s = seconds()
        self._former_peers: list[Machine] = []

        self.follow(survey)

    def follow(self, survey: Survey) -> None:
        self._survey, now_s = survey, seconds()
        self._fresh_s = {
            id_: self._fresh_s.get(id_, now_s) if id_ in survey.stale else now_s
            for id_ in survey.running
        }
        self._peers = {
            node: self._peers.get(node) or _Peer()
            for node, is_alive in survey.machines.items()
            if is_alive and node != self._here
        }

        if survey.owners():
            self._had_primary_s, self._former_peers = now_s, list(self._peers)
        # A PostgreSQL that was replaced answers surveys, but commits no heartbeat.
        self._sees_no_primary = now_s > self._had_primary_s + _STALE_S

    def unreachable(self) -> list[Machine]:
        return [node for node, peer in self._peers.items() if peer.is_unreachable]

    def awaited(self) -> list[Machine]:
        """The nodes with a primary that a new node has to reach before it is ready."""
        owners = self._survey.owners()
        return [
            node
            for node, peer in self._peers.items()
            if node in owners
            and not peer.has_answered
            and seconds() < peer.joined_s + _FIRST_ANSWER_S
        ]

    def has_answered(self, shard: int, node: Machine) -> bool:
        """Whether that node's standby has just answered. If not, it is asked."""
        address = node.host, node.port + shard
        if seconds() < self._answered_s.get(address, -inf) + _CHECK_S:
            return True
        self._successors.add(address)
        return False

    async def run(self) -> None:
        await asyncio.gather(
            self._keep_asking_peers(),
            self._keep_asking_successors(),
            self._keep_checking_this_node(),
        )

    # --- other nodes

    async def _keep_asking_peers(self) -> None:
        while True:
            await asyncio.gather(*starmap(self._ask_peer, self._peers.items()))
            await asyncio.sleep(_TICK_S if self.awaited() else _CHECK_S)

    async def _ask_peer(self, node: Machine, peer: _Peer) -> None:
        """Probe another node, and update whether it counts as unreachable."""
        began_s = seconds()
        processes = [
            each
            for id_, running in self._survey.running.items()
            for each in running
            if node_of(each.process, id_) == node
            and not (each.silent or self._is_stale(id_))
        ]
        ports = {each.process.port for each in processes}

        if not ports or (peer.closed_ports and ports.isdisjoint(peer.closed_ports)):
            if not peer.is_unreachable or began_s > peer.asked_s + _FORGET_S:
                peer.failing_since_s, peer.is_unreachable = inf, False
                peer.closed_ports = set()
            return

        peer.asked_s = began_s
        # A closed port still counts after its primary has moved away. Otherwise the
        # node would look reachable, and get the shard back.
        needed = [p for p in processes if p.owns or p.process.port in peer.closed_ports]
        peer.closed_ports = await self._closed_ports(needed)
        if not peer.closed_ports and await self._any_answers(processes):
            if peer.is_unreachable:
                log_line(f"the node at {node} answers again", "info")
            peer.failing_since_s = inf
            peer.has_answered, peer.is_unreachable = True, False
            return

        peer.failing_since_s = min(peer.failing_since_s, began_s)
        if began_s > peer.failing_since_s + _UNREACHABLE_S and not peer.is_unreachable:
            peer.is_unreachable = True
            log_line(
                f"the node at {node} is alive, but does not answer there: check its"
                " --announce-ip and --bind, and that its shards' ports are open"
            )

    async def _closed_ports(self, processes: Sequence[Running]) -> set[int]:
        ports = [each.process.port for each in processes]
        answers = await asyncio.gather(*map(self._answers, processes))
        return set(ports).difference(compress(ports, answers))

    async def _any_answers(self, processes: Sequence[Running]) -> bool:
        """Whether any of the processes answers. A standby is asked first, which is
        usually enough."""
        first, *others = sorted(processes, key=lambda each: each.owns)
        if await self._answers(first):
            return True
        return any(await asyncio.gather(*map(self._answers, others)))

    async def _answers(self, running: Running) -> bool:
        """Probe a process. A primary need only accept the connection, as it may be busy
        with a long command."""
        check = self._checks.accepts if running.owns else self._checks.answers
        return await check((running.process.host, running.process.port))

    # --- handovers

    async def _keep_asking_successors(self) -> None:
        silent: set[Address] = set()
        while True:
            await asyncio.sleep(_CHECK_S if silent else _TICK_S)
            asked, self._successors = list(self._successors), set()
            if not asked:
                silent = set()
                continue

            answers = await asyncio.gather(*map(self._checks.answers, asked))
            self._answered_s = dict.fromkeys(compress(asked, answers), seconds())
            before, silent = silent, set(asked).difference(self._answered_s)
            for host, port in silent - before:
                log_line(f"no shard is handed to {host}:{port} until it answers there")
            self._wake()

    # --- this node

    async def _keep_checking_this_node(self) -> None:
        while True:
            await asyncio.sleep(_CHECK_S / 2)
            cut_off, isolated = await self._why_cut_off(), self._why_isolated()
            report_fault(cut_off or isolated)
            # A node that others cannot reach may still serve all its own clients.
            lacks_shards = bool(isolated) and not self._reaches_all_primaries()
            self._router_ports.refuse(bool(cut_off) or lacks_shards)

    def _is_stale(self, shard: int) -> bool:
        return seconds() > self._fresh_s[shard] + _STALE_S

    async def _why_cut_off(self) -> str:
        """Why this node is cut off; empty if it is not. For each shard without a recent
        survey, ask whether other nodes serve it."""
        survey, before = self._survey, self._cut_off
        stale = [id_ for id_ in sorted(self._fresh_s) if self._is_stale(id_)]
        asked = sorted(self._fresh_s) if self._sees_no_primary else stale
        found = await asyncio.gather(*(self._ask_shard(survey, id_) for id_ in asked))
        self._cut_off = dict(zip(asked, found, strict=True))

        reasons = [self._cut_off[id_] for id_ in stale]
        if reasons and len(reasons) == len(survey.shards) and all(reasons):
            return reasons[0]

        # A survey may just lag behind a takeover, so otherwise a reason counts only if
        # it is found twice in a row.
        reasons += [why for id_, why in self._cut_off.items() if why == before.get(id_)]
        # A node that reaches no other node, but still some PostgreSQL, may be the last
        # one alive. So ALONE does not count here.
        return next((why for why in reasons if why not in ("", ALONE)), "")

    async def _ask_shard(self, survey: Survey, id_: int) -> str:
        """Why this node is cut off from one shard. Without news of a failover, its
        routers go on asking the old primary, so compare that with the other nodes."""
        peers = [*self._peers, *(self._former_peers if self._sees_no_primary else ())]
        others = [(host, port + id_) for host, port in peers]
        if not others:
            return ""
        listed = placement.map_of(survey, self._here).by_id[id_].processes[:1]
        own = [(process.host, process.port) for process in listed]
        own.append((self._here.host, self._here.port + id_))
        return await self._checks.why_cut_off(own, others, self._cut_off.get(id_, ""))

    def _why_isolated(self) -> str:
        """Why this node is isolated; empty if it is not. That does not count while it
        has a primary and reaches all the others: no node could serve its clients
        better."""
        survey, here = self._survey, self._here
        if here not in isolated_nodes(survey):
            return ""
        if here in survey.owners() and self._reaches_all_primaries():
            return ""
        node, peer = min(pair for pair in survey.unreachable if here in pair)
        return f"the node at {node} cannot reach the one at {peer}"

    def _reaches_all_primaries(self) -> bool:
        return self._survey.owners().isdisjoint(self.unreachable())
