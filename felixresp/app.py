"""Startup and shutdown: wire up the settings, clock, store and server.

Everything is checked before the port opens: a server that reports ready has its
directory, its recovered data and its addresses.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import signal
import sys
from collections.abc import Callable, Sequence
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
from felixresp.server.failover.cut_off import CutOffWatch
from felixresp.server.failover.relay import Relay
from felixresp.server.housekeeping.full_gc import collect_daily
from felixresp.server.net.addresses import (
    bind_addresses,
    bind_shard_port,
    unlink_unix_socket,
)
from felixresp.server.net.client_info import address_of
from felixresp.server.net.client_ports import ClientPorts
from felixresp.server.net.event_loop import Loop
from felixresp.server.probe_socket import answer_probes
from felixresp.server.server import Server
from felixresp.server.tls.certificates import Certificates
from felixresp.server.tls.local_links import bind_local
from felixresp.shard_map import OwnShard
from felixresp.storage.base import (
    Misplaced,
    NoAnswer,
    Recovered,
    Store,
    StoreError,
    TakenOver,
)
from felixresp.storage.shared import SharedStore
from felixresp.storage.stores import choose_store
from felixresp.system.file_limit import raise_file_limit
from felixresp.system.gc_tuning import GCTuner, gc_paused
from felixresp.system.liveness import STOPPING, may_block, set_unready, watch_loop
from felixresp.system.out_of_memory import describe_error
from felixresp.system.systemd import (
    notify_loading,
    notify_ready,
    notify_stopping,
    ping_watchdog,
)

_STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
# A short GIL switch interval: a standby must proxy clients and send heartbeats while
# another thread replays the journal.
_STANDBY_SWITCH_S = 0.0002
_LOADING = "it has not loaded the data yet"


class StartError(Exception):
    """The server cannot start; the text is one line that says what to do."""


class DataError(StartError):
    """The store is damaged or unreachable. In a shard, this does not stop the
    others."""


def run(
    settings: Settings,
    announce: Callable[[str], object],
    clock: SystemClock | None = None,
) -> None:
    """Serve until SIGTERM, SIGINT or SHUTDOWN. Raises StartError."""
    logging.getLogger().addHandler(LogHandler())
    with asyncio.Runner(loop_factory=Loop) as runner:
        runner.run(serve(settings, announce, clock=clock))


async def serve(
    settings: Settings,
    announce: Callable[[str], object],
    shard: OwnShard | None = None,
    on_ready: Callable[[Server], object] = lambda _: None,
    clock: SystemClock | None = None,
) -> None:
    """Start the server, serve until it is asked to stop, and stop it. A shard's process
    calls this directly."""
    loop = asyncio.get_running_loop()
    ping_watchdog(loop)
    clock = clock or SystemClock()
    began_ns = clock.ns()

    try:
        certificates = None
        # For a shard, the supervisor warns if other servers would refuse the
        # certificate.
        if settings.tls_port:
            certificates = Certificates(settings, logs_links=shard is None)
        sockets = await (bind_shard_port if shard else bind_addresses)(settings)
    except InvalidSetting as error:
        raise StartError(str(error)) from None

    loop.add_signal_handler(signal.SIGHUP, _on_sighup, settings, certificates)
    watch_loop()
    collect_daily()
    set_unready(_LOADING)
    if shard is None:  # A shard's supervisor answers the probes for it.
        answer_probes(sock.getsockname() for sock in sockets)

    try:
        store = await _choose_store(settings, sockets, certificates, shard)
    except asyncio.CancelledError:  # A standby was asked to stop.
        notify_stopping()
        unlink_unix_socket(settings, sockets)
        _ignore_signals(loop)
        return

    notify_loading()
    if isinstance(store, SharedStore):  # The time as a standby is not recovery time.
        began_ns = clock.ns()
    clock.align()  # The system clock may have been set while this server stood by.
    with may_block(), gc_paused():
        server = _open_server(settings, store, clock, certificates, shard)
        gc.freeze()

    _fit_maxclients(settings)  # maxclients may come from a host with a higher limit.
    warn_if_unprotected(server, sockets)
    await server.listen([*sockets, *(bind_local(settings) if shard else ())])
    for number in _STOP_SIGNALS:
        loop.add_signal_handler(number, _on_stop_signal, server.stopped.set, number)
    gc_tuner = GCTuner()
    gc_tuner.start()

    ready = _ready_line(server, (clock.ns() - began_ns) // 1_000_000)
    set_unready("")
    announce(ready)
    on_ready(server)
    notify_ready(ready)

    await server.stopped.wait()
    await _stop(server, sockets, gc_tuner)
    _ignore_signals(loop)


async def _stop(server: Server, sockets: Sequence[socket], gc_tuner: GCTuner) -> None:
    store, clock = server.dataset.store, server.clock
    set_unready(STOPPING)
    # If there is a standby, go on serving until it is ready to take over.
    if isinstance(store, SharedStore):
        await store.retire()
    # Before connections close, let workers save the jobs that they have just popped.
    # Otherwise those jobs would be lost.
    await server.held_pops.before_stop()

    notify_stopping()
    began_ms = clock.now_ms()
    unlink_unix_socket(server.settings, sockets)
    with may_block():
        await server.stop()

    gc_tuner.stop()
    gc.freeze()  # Or the exit frees each key, which delays a restart by many seconds.
    log_line(f"stopped in {(clock.now_ms() - began_ms) / 1000:.2f} s", "info")


def _ignore_signals(loop: asyncio.AbstractEventLoop) -> None:
    """Ignore signals from now on, so that none interrupts the exit."""
    for number in (*_STOP_SIGNALS, signal.SIGHUP):
        loop.remove_signal_handler(number)
        signal.signal(number, signal.SIG_IGN)


def _on_sighup(settings: Settings, certificates: Certificates | None) -> None:
    """Reopen the log and reload the certificates, which may have been replaced."""
    reopen_log()
    if certificates is not None:
        certificates.reload(settings)


def _on_stop_signal(stop: Callable[[], object], number: signal.Signals) -> None:
    log_line(f"{number.name} asks for a stop", "info")
    note_stop_request()
    set_unready(STOPPING)
    stop()


def _fit_maxclients(settings: Settings) -> None:
    possible = raise_file_limit(settings.maxclients)
    if possible < settings.maxclients:
        settings.maxclients = possible
        log_line(
            f"maxclients is {possible}, because the system lets a process open only so"
            f" many files (ulimit -n)"
        )


async def _choose_store(
    settings: Settings,
    sockets: Sequence[socket],
    certificates: Certificates | None,
    shard: OwnShard | None,
) -> Store:
    """Return the store. With a shared store, first act as a standby and proxy clients
    until this server becomes the primary."""
    try:
        store = choose_store(settings, shard.row if shard else None)
        if isinstance(store, SharedStore):
            store.may_take_over = shard.is_mapped if shard else None
            store.gives_way = shard.gives_way if shard else None

            # Each proxied client takes two descriptors.
            clients = raise_file_limit(2 * settings.maxclients) // 2
            relay = Relay(store, settings, clients, certificates)
            await relay.open(sockets)
            if shard is None:  # For a shard, the supervisor runs this watch.
                ports = ClientPorts(sockets, settings)
                CutOffWatch(store, relay, settings, certificates, ports).start()

            try:
                await _stand_by(store, port_in(sockets[0].getsockname()), relay)
            except asyncio.CancelledError:
                # Before the relay closes, let proxied workers save the jobs that they
                # have just popped, or those jobs could be lost.
                await relay.before_stop()
                raise
            finally:
                relay.close()
    except StoreError as error:
        raise _start_error(error, settings) from None
    return store


async def _stand_by(store: SharedStore, port: int, relay: Relay) -> None:
    """Wait until this server becomes the primary. SIGTERM and SIGINT cancel the
    wait."""
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    assert task is not None
    for number in _STOP_SIGNALS:
        loop.add_signal_handler(number, _on_stop_signal, task.cancel, number)

    gc_tuner, interval_s = GCTuner(), sys.getswitchinterval()
    set_unready(lambda: "" if store.is_ready_standby() else _LOADING)
    gc_tuner.start()
    sys.setswitchinterval(_STANDBY_SWITCH_S)

    try:
        await store.stand_by(port, relay.follow, rejoin=RESTARTED in os.environ)
    finally:
        sys.setswitchinterval(interval_s)
        gc_tuner.stop()
        gc.freeze()  # No full collection may delay the takeover or the exit.

    # From here on a stop signal exits at once: loading blocks the loop, and there is
    # nothing to save yet.
    for number in _STOP_SIGNALS:
        signal.signal(number, lambda *_: os._exit(0))


def _open_server(
    settings: Settings,
    store: Store,
    clock: SystemClock,
    certificates: Certificates | None,
    shard: OwnShard | None,
) -> Server:
    try:
        return Server(settings, store, clock, certificates=certificates, shard=shard)
    except (NoAnswer, TakenOver) as error:
        restart_process(str(error))
    except StoreError as error:
        raise _start_error(error, settings) from None
    except UsersFileError as error:
        raise StartError(str(error)) from None
    except OSError as error:
        reason = error.strerror or str(error)
        msg = f"cannot use the directory {settings.dir}: {reason}; pass another --dir"
        raise StartError(msg) from None
    except MemoryError as error:
        msg = f"cannot load {store.place}: {describe_error(error)}"
        raise StartError(msg) from None


def _start_error(error: StoreError, settings: Settings) -> StartError:
    is_wrong_folder = isinstance(error, Misplaced) and not settings.store
    return (StartError if is_wrong_folder else DataError)(str(error))


def _ready_line(server: Server, took_ms: int) -> str:
    settings, shard = server.settings, server.shard
    ready = (
        f"felixresp {__version__} ({build_info.name_and_remedy()}) ready on"
        f" {listening_addresses(settings, server.port)}"
    )
    if shard is not None:
        slots = f"{shard.first_slot} to {shard.last_slot}"
        ready = f"serving the slots {slots} on {settings.bind}:{server.port}"
    return (
        f"{ready}, data in {server.dataset.store.place},"
        f" durability {settings.durability};"
        f" {_recovery(server.dataset.recovered)} in {took_ms / 1000:.2f} s"
    )


def listening_addresses(settings: Settings, first_port: int) -> str:
    """The addresses for the ready line, the plain port first."""
    addresses = []
    if port := settings.port or (not settings.tls_port and first_port):
        addresses.append(f"{settings.bind}:{port}")
    if settings.tls_port:
        addresses.append(f"{settings.bind}:{settings.tls_port} (TLS)")
    if settings.unixsocket:
        addresses.append(settings.unixsocket)
    return ", ".join(addresses)


def warn_if_unprotected(server: Server, sockets: Sequence[socket]) -> None:
    """Log a warning if other machines can connect, although there is no password."""
    settings = server.settings
    if not server.users.default.open:
        return

    needs_certificate = settings.tls_auth_clients == "yes"
    for sock in sockets:
        name = sock.getsockname()
        address = address_of(name)
        if is_local(address) or (
            needs_certificate and speaks_tls(settings, port_in(name))
        ):
            continue

        effect, other_mode = "accepts all commands", "yes"
        if settings.protected_mode == "yes":
            effect, other_mode = "refuses other machines", "no"
        log_line(
            f"{address.decode()} {effect} without a password: pass --requirepass, or"
            f" --protected-mode {other_mode}"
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
