"""The running server: one thread, its connections, and the data they work on.

A command runs to its end: dispatched, its changes taken to the committer, its
reply queued, its effects applied, the waiters of what it touched served; only
then the next command of anyone runs. One with very much to do has several turns.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from socket import socket
from typing import Final

from felixresp.clock import SystemClock
from felixresp.commands.channels import Channels
from felixresp.commands.context import (
    Answer,
    Backups,
    Block,
    Client,
    Context,
    HangUp,
    Outcome,
    Peer,
    Shutdown,
    StoreSpace,
    Unfinished,
)
from felixresp.commands.dispatch import dispatch
from felixresp.commands.error_texts import STORE_AWAY, UNBLOCKED
from felixresp.commands.operations.statistics import Statistics, is_done
from felixresp.commands.ports import PortKind, port_in
from felixresp.commands.table import COMMANDS
from felixresp.commands.tracking import Tracker
from felixresp.config import Settings
from felixresp.engine.changes import Change
from felixresp.engine.due import NEVER
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.handouts import HandOut
from felixresp.log import fatal_exit, log_exception, log_line, restart_process
from felixresp.protocol.reply import QUEUED, Error, Reply
from felixresp.server import effects, pushes
from felixresp.server.blocking import Unblocker, Waiters
from felixresp.server.config_files.acl_file import open_users
from felixresp.server.config_files.settings_rewrite import rewrite
from felixresp.server.effects import Pause
from felixresp.server.failover.owner_lease import OwnerLease
from felixresp.server.failover.relayed_connection import RelayedConnection
from felixresp.server.failover.shared_settings import load_shared_settings
from felixresp.server.info.sections import describe_server
from felixresp.server.info.traffic import Traffic
from felixresp.server.info.usage import Usage
from felixresp.server.net import client_info
from felixresp.server.net.connection import Connection
from felixresp.server.net.event_loop import Listener
from felixresp.server.net.slow_clients import OutputLimits
from felixresp.server.partition import Partition
from felixresp.server.pushes import Pushes
from felixresp.server.timers import Timers
from felixresp.server.tls.certificates import Certificates, read_contexts
from felixresp.server.turn import Turn
from felixresp.storage.base import NoAnswer, Store
from felixresp.storage.shared import SharedStore
from felixresp.system.file_limit import has_spare_fds

_DISPATCHES_MAX = 1000  # The store is read for one request this often at most.
_LONG_NS: Final = 1_000_000  # The turn's time is old after a command this long.
_TURN_MS_MAX: Final = 5  # Then who has much to do waits for the next turn.
_CROWD_TOLD_MS = 60_000  # Refused clients are logged once a minute at most.
_STOP_S = 5.0  # A clean stop waits this long for replies to leave.
_INTERNAL_ERROR = Error(b"ERR internal error")


class Server:
    """Runs on the event loop it is made in; ``stopped`` is set by SHUTDOWN."""

    def __init__(
        self,
        settings: Settings,
        store: Store,
        clock: SystemClock,
        fatal: Callable[[str], None] = fatal_exit,
        certificates: Certificates | None = None,
    ) -> None:
        loop = asyncio.get_running_loop()
        self.usage = Usage(clock.now_ms())
        # There are certificates where TLS is on.
        self.settings, self.certificates = settings, certificates
        self.users, self.users_file = open_users(settings)
        self.keep_settings = load_shared_settings(store, settings, self.users)
        self.random_bytes = secrets.token_bytes
        self.run_id = secrets.token_hex(20)
        self.clock = clock
        self._clock_ns = clock.ns
        self.statistics = Statistics(COMMANDS, settings, clock.ns)
        self._calls = self.statistics.spellings
        self.turn = Turn(loop)
        self.partition = Partition(store, settings, clock, loop, self.turn, fatal)
        self._secret = ""
        self.owner_lease: OwnerLease | None = None
        if isinstance(store, SharedStore):  # It may come to be another server's.
            self._secret, self.run_id = store.secret, store.node
            self.owner_lease = OwnerLease(self, store)
        self.waiters = Waiters()
        self.unblocker = Unblocker(self)
        self._touched = self.unblocker.touched
        self.stopped = asyncio.Event()
        self.port = settings.port
        self.connections_received = self.connections_rejected = 0
        self._crowd_told_ms = 0
        self.space = StoreSpace()
        self.active_expiry = True
        self.pause: Pause | None = None
        self.monitors: dict[int, Connection] = {}
        self.scripts: set[bytes] = set()
        # These are the turn's times.
        self.now_ms = self.wall_ms = self._wall_us = self._turn_began_ms = 0
        self._fatal = fatal
        self._loop = loop
        self._connections: dict[int, Connection] = {}
        self.traffic = Traffic(self.connections)
        self.channels = Channels()
        self.tracker = Tracker(self.channels.outbox, self._connections)
        self._outbox, self._caching = self.channels.outbox, self.tracker.clients
        self.pushes = Pushes(self.channels, self._connections, self.turn)
        self.output_limits = OutputLimits(settings, clock, loop)
        self._client_id = 0
        self._ready: deque[Connection] = deque()
        # When the loop is free, the ready ones have their turns.
        self._lined_up = self._stopping = False
        self._listener = Listener(self)
        self.timers = Timers(self, loop, self.turn, fatal)
        self._timer = self.timers.timer
        self.partition.on_changes = self._follow
        self.partition.on_due = self._timer.touch
        self.partition.on_reopen = self._begin_anew
        self._timer.touch()

    # --- listening

    async def listen(self, sockets: Sequence[socket]) -> None:
        """Serve who comes to them."""
        self.port = port_in(sockets[0].getsockname())
        self.usage.clear(self.clock.now_ms(), 0)  # What the start took is no work.
        await self._listener.open(sockets)

    def make_connection(self) -> Connection:
        if self._secret:
            return RelayedConnection(self, self._secret)
        return Connection(self)

    async def stop(self) -> None:
        """A clean stop: no request is taken any more; what was done becomes durable,
        and its replies leave."""
        self._stopping = True
        self._listener.stop()
        self._timer.cancel()
        for connection in self.connections():
            if connection.waiter is not None:
                self.waiters.remove(connection.waiter)
                connection.waiter = None
            connection.end()
        await self._settle(lambda: not self._connections)
        for connection in list(self._connections.values()):
            connection.kill()
        await self._settle(lambda: True)  # They gave back what they never got.
        self.partition.close()
        self._listener.close()

    async def _settle(self, done: Callable[[], bool]) -> None:
        """Wait until all changes are durable, and for what else is to be done."""
        partition = self.partition
        partition.committer.commit()
        give_up = self._loop.time() + _STOP_S
        while self._loop.time() < give_up:
            await asyncio.sleep(0.001)
            if not partition.committer.at_rest:
                partition.store.tick(self.clock.now_ms())
            elif done():
                break

    # --- connections

    def next_client_id(self) -> int:
        self._client_id += 1
        return self._client_id

    def accept(self, connection: Connection, descriptor: int) -> bool:
        connected = len(self._connections)
        if connected >= self.settings.maxclients or not has_spare_fds(descriptor):
            self.connections_rejected += 1
            self._log_rejections(self.clock.now_ms())
            return False
        self.connections_received += 1
        self._connections[connection.id] = connection
        return True

    def _log_rejections(self, now_ms: int) -> None:
        if now_ms >= self._crowd_told_ms + _CROWD_TOLD_MS:
            self._crowd_told_ms = now_ms
            log_line(f"clients are refused: {len(self._connections)} are connected")

    def forget(self, connection: Connection) -> None:
        """The client is gone: its wait, its watches, what it was never sent."""
        if self._connections.pop(connection.id, None) is None:
            return
        self.traffic.keep(connection)
        self.monitors.pop(connection.id, None)
        self.channels.leave(connection)
        self.tracker.stop(connection)
        self.partition.backups.end(connection.id)
        if connection.waiter is not None:
            self.waiters.remove(connection.waiter)
            connection.waiter = None
        connection.ends_ms = NEVER
        keyspace = self.partition.keyspace
        for db, key in connection.watched:
            keyspace.watches.unwatch(db, key)
        connection.watched.clear()
        now_ms = self.clock.now_ms()
        keyspace.return_claims(connection.drop(), now_ms)
        if not self._stopping:  # Whoever goes on afterwards keeps its claims.
            keyspace.detach(connection.id, now_ms)
        self.partition.take_changes(now_ms)
        self.unblocker.serve()
        self._timer.touch()

    def ready(self, connection: Connection) -> None:
        """Give the connection a turn after those that stand in line."""
        if not connection.scheduled:
            connection.scheduled = True
            self._ready.append(connection)
            self._line_up()

    def give_turn(self, connection: Connection) -> None:
        """At once, or after the others where the server's turn is long already."""
        if self.turn.running and self.turn_is_long:
            connection.defer_input()
            self.ready(connection)
        else:
            connection.take_turn()

    @property
    def turn_is_long(self) -> bool:
        return self.now_ms - self._turn_began_ms > _TURN_MS_MAX

    def begin_turn(self, alone: bool = False) -> None:
        self.turn.begin()
        self.renew_turn()
        self._turn_began_ms = self.now_ms
        self.turn.alone = alone  # It is set late: what expired goes with its command.

    def renew_turn(self) -> None:
        """No request runs under a time, or a tenure, from before it came."""
        self.turn.ended_ns = 0
        if self.owner_lease is not None:
            self.owner_lease.in_doubt()
        self.read_clocks()

    def end_turn(self) -> None:
        self.turn.end()
        self.partition.end_turn()
        if self.timers.soonest_ms() < self._timer.due_ms:
            self._timer.look()
        self.check_disk_space()

    def check_disk_space(self) -> None:
        """Whether commands that need memory are taken; said when it changes."""
        store, space = self.partition.store, self.space
        full = not store.writable()
        if full:
            space.exhausted = store.exhausted()
        if full != space.full:
            space.full = full
            if full:
                log_line(
                    f"{store.trouble()}: commands that add data are refused", "error"
                )
            else:
                log_line(
                    "there is room again: commands that add data are taken", "info"
                )

    def _line_up(self) -> None:
        if self._ready and not self._lined_up:
            self._lined_up = True
            self._loop.call_soon(self._take_turns)

    def _take_turns(self) -> None:
        self._lined_up = False
        if self._ready:
            self.take_turns()

    @property
    def in_line(self) -> Collection[Connection]:
        """These have input that came before, and wait for a turn."""
        return self._ready

    def take_turns(self) -> None:
        """Each that stands in line has one turn, as long as the server's allows: who
        asks for little must not wait for all of them."""
        self.begin_turn()
        for _ in range(len(self._ready)):
            connection = self._ready.popleft()
            connection.scheduled = False
            connection.take_turn()
            if self.turn_is_long:
                break
        self.end_turn()
        self._line_up()

    def catch_up(self, now_ms: int) -> int:
        """Serve what had arrived by now; the time until which that is done."""
        return self._listener.catch_up(now_ms)

    def rewrite_settings(self) -> None:
        rewrite(self.settings, self.users)

    # --- one command

    def read_clock(self, ctx: Context) -> int:
        """Bring the context's clocks up to date; keys that expired go."""
        self.read_clocks()
        return self.give_time(ctx)

    def give_time(self, ctx: Context) -> int:
        """The context's clocks show the turn's time."""
        ctx.now_ms = self.now_ms
        ctx.wall_us = self._wall_us
        ctx.wall_ms = self.wall_ms
        return self.now_ms

    def read_clocks(self) -> None:
        partition = self.partition
        keyspace = partition.keyspace
        self.now_ms = keyspace.now_ms = self.clock.now_ms()
        self._wall_us = self.clock.wall_us()
        self.wall_ms = self._wall_us // 1000
        if keyspace.expiries.soonest_ms <= self.wall_ms:
            partition.end_keys(
                self.now_ms,
                self.wall_ms,
                active=self.active_expiry,
                paused=self.pause is not None,
            )
            self.unblocker.serve()

    def execute(
        self, connection: Connection, request: list[bytes], began_ns: int
    ) -> int:
        """Run one request of a connection whose turn it is; with ``began_ns`` 0 the
        clock is read first. Returns the time at which the next command begins, or
        0 where more than a short reply has followed this one's end."""
        calls = self._calls.get(request[0]) or self.statistics.find(request)
        connection.last_calls = calls
        ctx = connection.context
        lines = pushes.feed(self.monitors, ctx, request) if self.monitors else ()
        began_ns = began_ns if began_ns and not lines else self._clock_ns()
        try:
            answer = dispatch(ctx, request)
        except NotResident as missing:
            answer = self.dispatch(ctx, request, missing)
        except Exception as error:
            answer = self._report(request, error)
        ended_ns = self._clock_ns()
        took_ns = ended_ns - began_ns
        if ctx.unfinished is not None:  # This was its next turn.
            took_ns += ctx.unfinished.took_ns
            ctx.unfinished = None
        # This is calls.add(), without the call. Compiled, += takes long in a list.
        calls.ns += took_ns
        times, place = calls.times, took_ns.bit_length()
        times[place] = times[place] + 1
        if took_ns >= self.statistics.slow_ns and is_done(answer):
            self.statistics.note_slow(ctx, request, took_ns)
        partition = self.partition
        ledger = partition.keyspace.ledger
        claims = ledger.handed
        if claims:
            ledger.handed = []
        changed, seq = ledger.changes or ledger.notices, partition.committer.open_seq
        if changed and not partition.take_changes(ctx.now_ms):
            connection.kill()
            return 0
        next_ns = 0
        if type(answer) is bytes or type(answer) is int:  # XADD and XACK answer so.
            connection.reply(answer)
            next_ns = ended_ns if seq == partition.committer.open_seq else 0
        elif (
            type(answer) is Error
            or type(answer) is Outcome
            or type(answer) is Block
            or type(answer) is Unfinished
            or answer is QUEUED
        ):
            self._conclude(connection, request, answer, claims, took_ns)
        else:
            connection.reply(answer, claims)
        if lines and connection.monitoring:  # Its own lines come after their replies.
            pushes.show(connection, lines)
        if self._touched or self._outbox:
            self.unblocker.serve()
            next_ns = 0
        if took_ns >= _LONG_NS:  # A time that others ask for starts now.
            self.read_clocks()
            next_ns = 0
        return next_ns

    def _conclude(
        self,
        connection: Connection,
        request: list[bytes],
        answer: Answer | Unfinished,
        claims: Sequence[HandOut],
        took_ns: int,
    ) -> None:
        """What a command did that cannot merely be sent."""
        calls, ctx = connection.last_calls, connection.context
        if ctx.not_run:
            ctx.not_run = False
            calls.take_back(took_ns)
            calls.rejected += answer is not QUEUED
        elif isinstance(answer, Error):
            calls.failed += 1
        if isinstance(answer, Block):
            connection.park(self.waiters.park(connection, request, answer))
            self._timer.touch()
        elif isinstance(answer, Unfinished):
            calls.take_back(took_ns)
            answer.took_ns = took_ns
            connection.go_on_later(request, answer)
        elif isinstance(answer, Outcome):
            reply = effects.reply_after(answer, self, connection, request, took_ns)
            if not any(isinstance(e, Shutdown | HangUp) for e in answer.effects):
                self.answer(connection, reply, claims)
            for effect in answer.effects:
                effects.apply(effect, self, connection)
        else:
            self.answer(connection, answer, claims)

    def dispatch(
        self, ctx: Context, request: Sequence[bytes], missing: NotResident | None = None
    ) -> Answer | Unfinished:
        """Run a request, again and again until all that is ``missing`` was loaded."""
        for _ in range(_DISPATCHES_MAX):
            try:
                if missing is not None:
                    self.partition.load(missing)
                return dispatch(ctx, request)
            except NotResident as more:
                missing = more
            except Exception as error:
                return self._report(request, error)
        return _INTERNAL_ERROR

    def _report(self, request: Sequence[bytes], error: Exception) -> Error:
        """A handler's bug, or a read from the store that failed. With changes made by
        half, memory cannot be trusted."""
        name, changed = request[0][:32], bool(self.partition.keyspace.ledger.changes)
        if isinstance(error, NoAnswer):
            if changed:
                restart_process(f"{error}, and {name!r} is undone")
            log_line(f"{name!r} failed, as {error}; nothing changed", "error")
            return Error(STORE_AWAY)
        log_exception()
        if changed:
            self._fatal(f"{name!r} failed after it had changed something")
        log_line(f"{name!r} failed; nothing changed", "error")
        return _INTERNAL_ERROR

    def answer(
        self, connection: Connection, reply: Reply, claims: Sequence[HandOut]
    ) -> None:
        if type(reply) is Error:
            self.statistics.count_error(reply)
        connection.reply(reply, claims)

    def _follow(self, changes: list[Change]) -> None:
        """Changes are on their way to the store: waiters and listeners hear of them."""
        turn, waiters = self.turn, self.waiters
        if turn.alone:  # The disk writes while the rest is done.
            turn.alone = False
            if not waiters.must_wait:
                self.partition.committer.begin()
        if waiters.count:
            waiters.note(changes, self._touched)
        if self._caching:
            self.tracker.follow(changes)
        if self.settings.notify_keyspace_events:
            self.channels.announce(changes, self.settings.notify_keyspace_events)

    def _begin_anew(self, lost: bool) -> None:
        """The memory is another one, for every connection. Where changes were lost, so
        are the replies that saw them; otherwise those who wait look again. Where no
        reply waits, anybody may have been told of what is gone, as before a crash."""
        self._touched.clear()
        self._outbox.clear()
        self.tracker.reset()
        for connection in self.connections():
            connection.context.keyspace = self.partition.keyspace
            connection.attachment = None
        if not lost:
            self.unblocker.note_all()
            return
        for connection in self.connections():
            if (
                not self.partition.committer.replies_wait
                or connection.output.waiting
                or connection.waiter
                or connection.watched
                or connection.context.unfinished
            ):
                connection.watched.clear()  # They are of the memory that is gone.
                connection.kill()

    # --- what handlers ask

    @property
    def saving(self) -> bool:
        return self.partition.save_asked

    @property
    def backups(self) -> Backups:
        return self.partition.backups

    @property
    def saved_s(self) -> int:
        return self.partition.saved_s

    @property
    def peers(self) -> Sequence[Peer]:
        store = self.partition.store
        return store.peers if isinstance(store, SharedStore) else ()

    def read_certificates(self, settings: Settings) -> Callable[[], None]:
        """Those that these settings name; what is returned puts them in force. Raises
        InvalidSetting."""
        certificates = self.certificates
        if certificates is None:
            return lambda: None
        contexts = read_contexts(settings)
        return lambda: certificates.take(contexts)

    def load(self, missing: NotResident) -> None:
        self.partition.load(missing)

    def info(
        self, port_kind: PortKind
    ) -> Mapping[str, Callable[[], Mapping[str, object]]]:
        return describe_server(self, port_kind)

    @property
    def idle_ms(self) -> int | None:
        """There was nothing to do for so long; None where that is not known."""
        return self._listener.idle_ms

    def connections(self) -> Sequence[Connection]:
        return list(self._connections.values())

    def clients(self) -> Sequence[Client]:
        return list(self._connections.values())

    def describe(
        self, client: Client, now_ms: int, request: Sequence[bytes] = ()
    ) -> bytes:
        return client_info.describe(self._connections[client.id], now_ms, request)

    def unblock(self, client_id: int, *, error: bool) -> bool:
        connection = self._connections.get(client_id)
        waiter = connection.waiter if connection is not None else None
        if connection is None or waiter is None:
            return False
        self.waiters.remove(waiter)
        connection.reply(Error(UNBLOCKED) if error else waiter.timeout)
        connection.resume()
        return True

    def reset_statistics(self) -> None:
        self.statistics.clear()
        self.connections_received = self.connections_rejected = 0
        self.output_limits.closed = 0
        self.traffic.clear()
        self.turn.count = 0
        self.usage.clear(self.clock.now_ms(), self.idle_ms or 0)
        self.partition.keyspace.clear_counts()
        self.partition.committer.commits.clear()
        self.users.refusals.counts.clear()
