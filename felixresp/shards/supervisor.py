"""The supervisor of a node: it runs this node's shards and routers as child processes.

It surveys the store five times a second, starts and stops children as the placement
says, and sends them the map. It passes signals on, and alone speaks to systemd.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from socket import SOCK_STREAM, getaddrinfo, socket
from typing import Any, Final

from felixresp import __version__, build_info
from felixresp.app import StartError, listening_addresses
from felixresp.clock import seconds
from felixresp.commands.ports import is_local, port_in
from felixresp.config import InvalidSetting, Settings
from felixresp.log import LogHandler, log_line, reopen_log
from felixresp.server.config_files.settings_file import BadFile
from felixresp.server.config_files.settings_rewrite import take_saved
from felixresp.server.failover.peer_checks import PeerChecks
from felixresp.server.failover.shared_settings import SHARED_SETTINGS
from felixresp.server.housekeeping.full_gc import collect_daily
from felixresp.server.net.addresses import bind_addresses, unlink_unix_socket
from felixresp.server.net.client_ports import ClientPorts
from felixresp.server.net.event_loop import backlog
from felixresp.server.net.hosts import hosts
from felixresp.server.probe_socket import Reply, answer_probes
from felixresp.server.tls.certificates import Certificates
from felixresp.shards import placement
from felixresp.shards.child import DATA_UNUSABLE, encode_launch, encode_map
from felixresp.shards.reachability import Reachability
from felixresp.shards.readiness import Readiness
from felixresp.shards.start_checks import check_ports
from felixresp.shards.supervised import Role, Supervised
from felixresp.storage.base import StoreError
from felixresp.storage.postgresql.connection.resolver import run_with_resolver
from felixresp.storage.stores import open_map
from felixresp.storage.survey import Machine, NameTaken, StoredMap, Survey
from felixresp.system.liveness import STOPPING, set_unready, watch_loop
from felixresp.system.reasons import LoggedReasons
from felixresp.system.support import IS_LINUX, NO_SHARDS
from felixresp.system.systemd import notify_ready, notify_stopping, ping_watchdog

_SURVEY_S: Final = 0.2
# After a longer gap in the surveys, the other nodes may only look dead until they have
# reconnected too. So no shard is moved for _SETTLE_S.
_GAP_S: Final = 1.5
_SETTLE_S: Final = 3.0
# How long a handover may take. When a node leaves, the others wait this long before
# they start new standbys.
_HANDOVER_S: Final = 1.0
_SUCCESSOR_S: Final = 4.0  # At a stop, a primary waits so long for a standby to start.
# How long a start waits for its node name. A killed node's name is free after 3 s, plus
# its lease's time above the minimum.
_NAME_S: Final = 4.0
_SAVES_S: Final = 1.0  # Timeout for a router's answer to HOLD_POPS.
_LEAVE_S: Final = 0.5
# A stopping child is killed after this many times hung-primary-ms of silence, which is
# less than service managers wait.
_HUNG_STOP: Final = 3
_SAVE_TRIES: Final = 3
# A child that exits within this time of its start is restarted with a growing delay.
_STEADY_S: Final = 10.0
_DELAY_MAX_S: Final = 5.0
_MODULES: Final = {
    "shard": "felixresp.shards.shard_process",
    "router": "felixresp.router",
}


def run(settings: Settings, announce: Callable[[str], object]) -> None:
    """Supervise until SIGTERM, SIGINT or SHUTDOWN. Raises StartError."""
    logging.getLogger().addHandler(LogHandler())
    try:
        run_with_resolver(_run(settings, announce))
    except (InvalidSetting, StoreError) as error:
        raise StartError(str(error)) from None


async def _run(settings: Settings, announce: Callable[[str], object]) -> None:
    if not IS_LINUX:
        msg = f"{NO_SHARDS}; leave out --shards"
        raise InvalidSetting(msg)

    ping_watchdog(asyncio.get_running_loop())
    check_ports(settings, settings.shards)
    if settings.routers < 0:
        settings.routers = max(len(os.sched_getaffinity(0)) // 2, 1)
    stored = open_map(settings)
    sockets = await bind_addresses(settings) if settings.routers else []
    supervisor: Supervisor | None = None

    def answer(reply: Reply, wait: Reply, unready: str) -> None:
        if supervisor is None:
            reply(unready)
        else:
            supervisor.readiness.answer(reply, wait, unready)

    watch_loop()
    collect_daily()
    answer_probes(_probed_addresses(settings, sockets), answer)

    try:
        for sock in sockets:
            sock.listen(backlog(settings))
        await stored.create(settings.shards)
        here = await _join(settings, stored)
        survey = await _update_homes(stored, await stored.survey())
        count = len(survey.shards)
        check_ports(settings, count)
        if count != settings.shards:
            log_line(
                f"--shards {settings.shards} is only for an empty store: this one keeps"
                f" its number of shards, {count}, until felixresp shards grow"
            )

        supervisor = Supervisor(settings, stored, sockets, here, survey)
        set_unready("")  # From here on, readiness depends on the children.
        await supervisor.run(announce)
    finally:
        unlink_unix_socket(settings, sockets)
        stored.close()


async def _join(settings: Settings, stored: StoredMap) -> Machine:
    """Register this node. Retry for a while if its name is taken, as a node that was
    killed may still hold it. Raises StoreError."""
    host, port = _own_host(settings), settings.redirect_port
    until_s = seconds() + _NAME_S + settings.extra_lease_s
    while seconds() < until_s:
        with suppress(NameTaken):
            return await stored.renew(host, port, alive=True)
        await asyncio.sleep(_SURVEY_S)
    return await stored.renew(host, port, alive=True)


async def _update_homes(stored: StoredMap, survey: Survey) -> Survey:
    """Store the homes that the survey calls for, and return one that has them."""
    for _ in range(_SAVE_TRIES):
        if (homes := placement.homes_for(survey)) == survey.homes:
            break
        await stored.save_homes(survey.homes, homes)
        survey = await stored.survey()
    return survey


def _probed_addresses(settings: Settings, sockets: Sequence[socket]) -> list[Any]:
    """The routers' addresses, and the redirect-port for a node without routers."""
    addresses, port = [sock.getsockname() for sock in sockets], settings.redirect_port
    for host in hosts(settings.bind) or ["0.0.0.0", "::"]:
        with suppress(OSError):  # The shards report a host that does not resolve.
            addresses += [row[4] for row in getaddrinfo(host, port, type=SOCK_STREAM)]
    return addresses


def _own_host(settings: Settings) -> str:
    """The address at which routers, clients and other nodes reach this node's shards;
    empty for the one that PostgreSQL sees."""
    bound = hosts(settings.bind) or ["::"]
    if settings.announce_ip or not {"0.0.0.0", "::"}.isdisjoint(bound):
        return settings.announce_ip
    return min(bound, key=lambda host: is_local(f"{host}:0".encode()))


class Supervisor:
    def __init__(
        self,
        settings: Settings,
        stored: StoredMap,
        sockets: Sequence[socket],
        here: Machine,
        survey: Survey,
    ) -> None:
        # All of a node's processes must announce one address, even if two PostgreSQL
        # servers see the node at different ones.
        settings.announce_ip = settings.announce_ip or here.host
        self._settings = settings
        self._stored = stored
        self._sockets = sockets
        self._here = here
        self._survey = survey
        self._wanted = placement.wanted_here(survey, here)
        self._surveyed_s = self._settled_s = seconds()

        self._children: dict[Role, Supervised] = {}
        # For each child that has failed: the delay of its restart, and when that ends.
        self._delays: dict[Role, tuple[float, float]] = {}
        self._unusable: set[int] = set()  # Shards that exited with DATA_UNUSABLE.
        self._woken = asyncio.Event()

        needs_tls = settings.tls_port and settings.store
        self._certificates = Certificates(settings) if needs_tls else None
        checks, ports = PeerChecks(self._certificates), ClientPorts(sockets, settings)
        self._reachability = reachability = Reachability(
            checks, here, survey, self._woken.set, ports
        )
        self.readiness = Readiness(self._children, self._needed, reachability.awaited)

        self._is_settled = True
        self._ready = self._stopping = False
        self._stopped_s = 0.0
        # During a stop: the shards whose primary belongs here, and that another node
        # may be handing over right now.
        self._incoming: set[int] = set()
        self._failure = ""

    async def run(self, announce: Callable[[str], object]) -> None:
        loop, began_s = asyncio.get_running_loop(), seconds()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(
                number, self._stop, f"{number.name} asks for a stop"
            )
        loop.add_signal_handler(signal.SIGHUP, self._on_sighup)
        loop.add_signal_handler(signal.SIGCHLD, self._woken.set)

        async with asyncio.TaskGroup() as tasks:
            surveying = tasks.create_task(self._keep_surveying())
            checking = tasks.create_task(self._reachability.run())
            while self._children or not self._stopping:
                self._step()
                if not (self._ready or self._stopping) and self._all_are_ready():
                    self._ready = True
                    announce(line := self._ready_line(seconds() - began_s))
                    notify_ready(line)
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._woken.wait(), _SURVEY_S)
                self._woken.clear()
            surveying.cancel()
            checking.cancel()

        # Tell the store that this node has left. A quick stop may fall between two
        # surveys, and the node's name would then stay taken for a lease.
        with suppress(StoreError, TimeoutError):
            async with asyncio.timeout(_LEAVE_S):
                await self._stored.renew(*self._here, alive=False)
        if self._failure:
            raise StartError(self._failure)

    def _stop(self, reason: str) -> None:
        if not self._stopping:
            self._stopping, self._stopped_s = True, seconds()
            self._incoming = {
                id_
                for id_ in self._wanted
                if placement.nodes_for(self._survey, id_)[:1] == [self._here]
            }

            # Hold pops only if no other node can take over. A handover can take
            # seconds, during which workers are to go on.
            if not self._can_hand_over():
                for (kind, _), child in self._children.items():
                    if kind == "router" and child.ready:
                        child.hold_pops()

            log_line(reason, "info")
            set_unready(STOPPING)
            notify_stopping()
            self._woken.set()

    def _on_sighup(self) -> None:
        reopen_log()
        if self._certificates is not None:
            self._certificates.reload(self._settings)
        for child in self._children.values():
            child.hang_up()

    async def _keep_surveying(self) -> None:
        logged = LoggedReasons()
        while True:
            await asyncio.sleep(_SURVEY_S)
            try:
                await self._survey_once()
            except StoreError as error:
                if logged.is_new(str(error)):
                    log_line(f"the shards stay where they are: {error}")
            else:
                logged.clear()
                self._woken.set()

    async def _survey_once(self) -> None:
        try:
            await self._stored.renew(*self._here, alive=not self._stopping)
        except NameTaken as error:  # This node was silent, and has been replaced.
            if not self._stopping:
                self._failure = str(error)
                self._stop("another node has taken this one's name")

        survey, now_s = await self._stored.survey(), seconds()
        if now_s - self._surveyed_s > _GAP_S:
            self._settled_s = now_s + _SETTLE_S
        elif sum(survey.machines.values()) < sum(self._survey.machines.values()):
            self._settled_s = max(self._settled_s, now_s + _HANDOVER_S)
        if is_settled := self._settled_s <= now_s:
            survey = await _update_homes(self._stored, survey)
        self._survey, self._surveyed_s, self._is_settled = survey, now_s, is_settled

        self._reachability.follow(survey)
        if unreachable := self._reachability.unreachable():
            await self._stored.report_unreachable(self._here, unreachable)

        reports = {}
        for id_, child in self._shards().items():
            if child.report is not None:
                reports[id_], child.report = child.report, None
        if reports:
            await self._stored.save_reports(reports)

    def _shards(self) -> dict[int, Supervised]:
        children = self._children.items()
        return {id_: child for (kind, id_), child in children if kind == "shard"}

    def _step(self) -> None:
        for role, child in list(self._children.items()):
            if (status := child.status()) is not None:
                del self._children[role]
                self._handle_exit(role, child, status)
            else:
                child.kill_if_hung(_HUNG_STOP * self._settings.hung_primary_ms / 1000)
                if role[0] == "shard" and child.ready:
                    self._unusable.discard(role[1])
            if child.saved is not None:
                self._take_saved(child.saved)
                child.saved = None

        if self._stopping:
            self._stop_children()
        else:
            if self._is_settled and seconds() <= self._surveyed_s + _GAP_S:
                self._stop_misplaced()
            self._start_missing()
            self.readiness.update()

        message = encode_map(placement.map_of(self._survey, self._here))
        for child in self._children.values():
            child.send_map(message)

    def _stop_children(self) -> None:
        """Stop the shards, and then the routers, which pass on the shards' last
        replies.

        First wait for the routers that hold pops: their workers may still be saving
        popped jobs in any shard, and would lose them if that shard had stopped.
        """
        children = self._children.values()
        awaits_saves = any(child.awaits_saves for child in children)
        if awaits_saves and seconds() < self._stopped_s + _SAVES_S:
            return

        for id_, child in self._shards().items():
            if not self._must_stay(id_, child):
                child.stop()
        if not self._shards():
            for child in children:
                child.stop()

    def _can_hand_over(self) -> bool:
        """Whether a recent survey shows another live node."""
        live = [node for node, alive in self._survey.machines.items() if alive]
        return live not in ([], [self._here]) and seconds() <= self._surveyed_s + _GAP_S

    def _must_stay(self, id_: int, child: Supervised) -> bool:
        """At a stop, whether this process must run on for now, because its shard would
        be left without a server. A standby may be getting the shard right now."""
        survey, here, now_s = self._survey, self._here, seconds()
        if not self._can_hand_over():
            return False
        if not child.owns:
            return id_ in self._incoming and now_s < self._stopped_s + _HANDOVER_S
        is_alone = not placement.has_successor(survey, id_, here)
        return is_alone and now_s < self._stopped_s + _SUCCESSOR_S

    def _take_saved(self, names: Sequence[str]) -> None:
        """Take the settings that CONFIG REWRITE has saved, for children that start
        later. Other edits of the file are ignored. PostgreSQL keeps the shared settings
        itself."""
        settings = self._settings
        if settings.store:
            names = [name for name in names if name not in SHARED_SETTINGS]
        try:
            take_saved(settings, names)
            for (kind, _), child in self._children.items():
                child.update(self._launch(kind))
        except (BadFile, OSError) as error:
            log_line(
                f"a process that restarts will lack what CONFIG REWRITE saved: {error};"
                " run it again",
                "error",
            )

    def _ends_the_node(self, role: Role, child: Supervised, status: int) -> bool:
        """Whether a child's exit makes the whole node fail. A fault in one shard's data
        does not, unless all shards have one at the start."""
        is_starting = not (self._ready or child.ready)
        if status != DATA_UNUSABLE:
            return status > 0 and (self._stopping or is_starting)
        self._unusable.add(role[1])
        return is_starting and len(self._unusable) >= len(self._survey.shards)

    def _handle_exit(self, role: Role, child: Supervised, status: int) -> None:
        if child.asks_for_shutdown:
            self._stop(f"{child.name} got SHUTDOWN")
        elif self._ends_the_node(role, child, status):
            doing = "stop" if child.asked_to_stop else "start"
            failure = f"{child.name} failed to {doing}; its own line says why"
            self._failure = self._failure or failure
            self._stop("the other processes are stopped")
        elif not child.asked_to_stop:
            self.readiness.note_crash(role)
            delay_s = 0.0
            if seconds() - child.started_s < _STEADY_S:
                delay_s = min(2 * self._delays.get(role, (0, 0))[0] + 0.1, _DELAY_MAX_S)
            self._delays[role] = delay_s, seconds() + delay_s
            how = f"status {status}" if status >= 0 else f"signal {-status}"
            log_line(f"{child.name} ended with {how}, and is started again", "error")

    def _stop_misplaced(self) -> None:
        """Stop the shards' processes that belong elsewhere, or must end a split."""
        survey, here, shards = self._survey, self._here, self._shards()
        self._wanted = placement.wanted_here(survey, here)
        for id_, child in shards.items():
            if child.owns:
                if id_ in survey.cloned:
                    child.stop()
            elif placement.is_spare(survey, id_, here):
                child.stop()

        # Hand over one shard at a time.
        if not any(child.asked_to_stop for child in shards.values()):
            owned = [id_ for id_, child in shards.items() if child.owns]
            has_answered = self._reachability.has_answered
            leaving = placement.next_handover(survey, owned, here, has_answered)
            if leaving is not None:
                log_line(f"shard {leaving} is handed over to its own node", "info")
                shards[leaving].stop()

    def _start_missing(self) -> None:
        roles = [("shard", id_) for id_ in sorted(self._wanted)]
        roles += [("router", number) for number in range(self._settings.routers)]
        for role in roles:
            due_s = self._delays.get(role, (0, 0))[1]
            if role not in self._children and seconds() >= due_s:
                self._start(*role)

    def _start(self, kind: str, number: int) -> None:
        name = f"{kind} {number}"
        try:
            self._children[kind, number] = Supervised(
                name,
                (_MODULES[kind], str(number)),
                self._launch(kind),
                listeners=self._listeners(kind),
                rejoins=self._ready,
                wake=self._woken.set,
            )
        except OSError as error:
            self._delays[kind, number] = _DELAY_MAX_S, seconds() + _DELAY_MAX_S
            log_line(f"{name} cannot be started: {error.strerror}", "error")

    def _listeners(self, kind: str) -> list[int]:
        return [sock.fileno() for sock in self._sockets if kind == "router"]

    def _launch(self, kind: str) -> bytes:
        return encode_launch(self._settings, self._stored.secret, self._listeners(kind))

    def _needed(self) -> list[Role]:
        """The children that readiness waits for. A shard that a split is making does
        not count, nor one whose data is damaged or unreachable: that affects every
        node."""
        ids = self._wanted.intersection(self._survey.running)
        if len(self._unusable) < len(self._survey.shards):
            ids -= self._unusable
        roles = [("router", number) for number in range(self._settings.routers)]
        return [("shard", id_) for id_ in sorted(ids)] + roles

    def _all_are_ready(self) -> bool:
        """Whether the node can announce its start. A shard that a split is making does
        not count, nor one that has failed while others may serve."""
        roles = [("shard", id_) for id_ in self._wanted if id_ in self._survey.running]
        failed = [role for role in self._delays if role[0] == "shard"]
        if len(failed) < len(self._survey.shards):
            roles = [role for role in roles if role not in failed]
        roles += [("router", number) for number in range(self._settings.routers)]
        return all(r in self._children and self._children[r].ready for r in roles)

    def _ready_line(self, took_s: float) -> str:
        settings, count = self._settings, len(self._survey.shards)
        first = f"{settings.bind}:{settings.redirect_port}"
        addresses = first
        if self._sockets:
            port = port_in(self._sockets[0].getsockname())
            addresses = listening_addresses(settings, port)
        return (
            f"felixresp {__version__} ({build_info.name_and_remedy()}) ready on"
            f" {addresses}, data in {self._stored.place}; {count} shards from {first}"
            f" on, {settings.routers} routers; started in {took_s:.2f} s"
        )
