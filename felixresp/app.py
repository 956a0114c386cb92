"""The composition root: settings, clock, store and server, put together.

Everything is checked before the port opens: a server that says it is ready has
its directory, its last state and its address.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import signal
from collections.abc import Callable, Sequence
from functools import partial
from socket import socket

from felixresp import __version__, build_info
from felixresp.clock import SystemClock
from felixresp.commands.ports import is_local, port_in, speaks_tls
from felixresp.config import InvalidSetting, Settings
from felixresp.log import (
    RESTARTED,
    LogHandler,
    log_line,
    note_stop_request,
    reopen_log,
    restart_process,
)
from felixresp.server.config_files.acl_file import UsersFileError
from felixresp.server.failover.relay import Relay
from felixresp.server.net.addresses import leave_path, take_addresses
from felixresp.server.net.client_info import address_of
from felixresp.server.net.event_loop import Loop
from felixresp.server.server import Server
from felixresp.server.tls.certificates import Certificates
from felixresp.storage.base import NoAnswer, Recovered, Store, StoreError, TakenOver
from felixresp.storage.shared import SharedStore
from felixresp.storage.stores import choose_store
from felixresp.system.file_limit import raise_file_limit
from felixresp.system.gc_tuning import GCTuner, gc_paused
from felixresp.system.systemd import beat, tell_loading, tell_ready, tell_stopping
from felixresp.system.time_slice import shorten_slices

_ENDING = (signal.SIGTERM, signal.SIGINT)
_CONNECTION_OBJECTS = 2  # Most leave none, but a transport of asyncio may hold itself.


class StartError(Exception):
    """The server cannot start; the text is one line that says what to do."""


def run(settings: Settings, announce: Callable[[str], object]) -> None:
    """Serve until SIGTERM, SIGINT or SHUTDOWN. Raises StartError."""
    logging.getLogger().addHandler(LogHandler())
    with asyncio.Runner(loop_factory=Loop) as runner:
        runner.run(_serve(settings, announce))


async def _serve(settings: Settings, announce: Callable[[str], object]) -> None:
    shorten_slices()
    loop = asyncio.get_running_loop()
    beat(loop)
    clock = SystemClock()
    began_ms = clock.now_ms()
    try:
        certificates = Certificates(settings) if settings.tls_port else None
        sockets = await take_addresses(settings)
    except InvalidSetting as error:
        raise StartError(str(error)) from None
    loop.add_signal_handler(signal.SIGHUP, _open_again, settings, certificates)
    try:
        store = await _choose_store(settings, sockets, certificates)
    except asyncio.CancelledError:  # A standby was asked to stop.
        tell_stopping()
        leave_path(settings)
        _ignore_signals(loop)
        return
    tell_loading()
    with gc_paused():
        server = _open(settings, store, clock, certificates)
        gc.freeze()
    _make_room(settings)  # Another server's machine may have had more.
    warn_of_strangers(server, sockets)
    await server.listen(sockets)
    for number in _ENDING:
        loop.add_signal_handler(number, _end, server.stopped.set, number)
    collector = GCTuner(partial(_garbage, server))
    collector.start()
    ready = _ready_line(server, clock.now_ms() - began_ms)
    announce(ready)
    tell_ready(ready)
    await server.stopped.wait()
    if isinstance(store, SharedStore):
        await store.retire()
    tell_stopping()
    began_ms = clock.now_ms()
    leave_path(settings)
    await server.stop()
    collector.stop()
    log_line(f"stopped in {(clock.now_ms() - began_ms) / 1000:.2f} s", "info")
    _ignore_signals(loop)


def _ignore_signals(loop: asyncio.AbstractEventLoop) -> None:
    """None must disturb the exit."""
    for number in (*_ENDING, signal.SIGHUP):
        loop.remove_signal_handler(number)
        signal.signal(number, signal.SIG_IGN)


def _garbage(server: Server) -> int:
    closed = server.connections_received - len(server.connections())
    return server.partition.keyspace.ledger.garbage + closed * _CONNECTION_OBJECTS


def _open_again(settings: Settings, certificates: Certificates | None) -> None:
    """These files may have been replaced."""
    reopen_log()
    if certificates is not None:
        certificates.renew(settings)


def _end(stop: Callable[[], object], number: signal.Signals) -> None:
    log_line(f"{number.name} asks for a stop", "info")
    note_stop_request()
    stop()


def _make_room(settings: Settings) -> None:
    possible = raise_file_limit(settings.maxclients)
    if possible < settings.maxclients:
        settings.maxclients = possible
        log_line(
            f"maxclients is {possible}, because the system lets a process open only so"
            f" many files (ulimit -n)"
        )


async def _choose_store(
    settings: Settings, sockets: Sequence[socket], certificates: Certificates | None
) -> Store:
    """A shared one when its turn has come: until then clients are passed on."""
    try:
        store = choose_store(settings)
        if isinstance(store, SharedStore):
            # Each client that is passed on takes two connections.
            clients = raise_file_limit(2 * settings.maxclients) // 2
            relay = Relay(store, settings, clients, certificates)
            await relay.open(sockets)
            try:
                await _stand_by(store, port_in(sockets[0].getsockname()), relay)
            finally:
                relay.close()
    except StoreError as error:
        raise StartError(str(error)) from None
    return store


async def _stand_by(store: SharedStore, port: int, relay: Relay) -> None:
    """SIGTERM and SIGINT cancel it."""
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    assert task is not None
    for number in _ENDING:
        loop.add_signal_handler(number, _end, task.cancel, number)
    await store.stand_by(port, relay.follow, rejoin=RESTARTED in os.environ)
    for number in _ENDING:  # Loading blocks the loop, and there is nothing to save yet.
        signal.signal(number, lambda *_: os._exit(0))


def _open(
    settings: Settings,
    store: Store,
    clock: SystemClock,
    certificates: Certificates | None,
) -> Server:
    try:
        return Server(settings, store, clock, certificates=certificates)
    except (NoAnswer, TakenOver) as error:
        restart_process(str(error))
    except (StoreError, UsersFileError) as error:
        raise StartError(str(error)) from None
    except OSError as error:
        reason = error.strerror or str(error)
        msg = f"cannot use the directory {settings.dir}: {reason}; pass another --dir"
        raise StartError(msg) from None


def _ready_line(server: Server, took_ms: int) -> str:
    settings = server.settings
    return (
        f"felixresp {__version__} ({build_info.name_and_remedy()}) ready on"
        f" {_places(server)}, data in {server.partition.store.place},"
        f" durability {settings.durability};"
        f" {_recovery(server.partition.recovered)} in {took_ms / 1000:.2f} s"
    )


def _places(server: Server) -> str:
    """Where clients reach it, at the plain port first."""
    settings, places = server.settings, []
    if port := settings.port or (not settings.tls_port and server.port):
        places.append(f"{settings.bind}:{port}")
    if settings.tls_port:
        places.append(f"{settings.bind}:{settings.tls_port} (TLS)")
    if settings.unixsocket:
        places.append(settings.unixsocket)
    return ", ".join(places)


def warn_of_strangers(server: Server, sockets: Sequence[socket]) -> None:
    """Before anybody is served."""
    settings = server.settings
    if settings.protected_mode == "no" and server.users.default.open:
        for sock in sockets:
            name = sock.getsockname()
            certified = settings.tls_auth_clients == "yes"
            if is_local(address_of(name)) or (
                certified and speaks_tls(settings, port_in(name))
            ):
                continue
            log_line(
                f"whoever reaches {address_of(name).decode()} can do everything: pass"
                f" --requirepass, or --protected-mode yes"
            )
            return


def _recovery(found: Recovered) -> str:
    line = (
        f"recovered {found.streams} streams, {found.groups} groups,"
        f" {found.entries} entries (replayed {found.changes_replayed} changes)"
    )
    if found.torn_bytes:
        line += f", cut {found.torn_bytes} bytes of an unfinished write"
    return line
