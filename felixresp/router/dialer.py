"""Open links: connect to a shard's primary, start TLS if it is on, send the preamble.

With TLS, this node's own shards are reached through server/tls/local_links.py instead.
While a shard does not answer, one link keeps trying, and the others wait for it.
"""

from __future__ import annotations

import asyncio
import socket
from collections import defaultdict
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from felixresp.clock import seconds
from felixresp.commands.ports import PortKind
from felixresp.protocol.preamble import CERTIFIED, GREETING, ROUTER, make_preamble
from felixresp.protocol.router_link import VERSION, decode_report
from felixresp.router.link import Link
from felixresp.router.operation import HOLD_S
from felixresp.server.net.hosts import own_address
from felixresp.server.net.link_queue import LinkQueue
from felixresp.server.tls.certificates import Certificates
from felixresp.server.tls.local_links import connect_local
from felixresp.server.tls.session import TLSSession
from felixresp.shard_map import Shard
from felixresp.system.descriptors import watch_link

if TYPE_CHECKING:
    from felixresp.router.router import Router

_RETRY_S: Final = 0.05
_CHUNK_BYTES: Final = 16 * 1024
_GREETING_BYTES_MAX: Final = 16 * 1024
_PROBE: Final = b"PING\r\n"
_PLAIN: Final = PortKind.PLAIN.value.encode()
_LOOPBACK: Final = b"127.0.0.1:0"


class _Opened(NamedTuple):
    sock: socket.socket
    tls: TLSSession | None
    greeting: bytes


def primary_address(shard: Shard) -> tuple[str, int]:
    """The host and port of the shard's primary; the port is 0 if it has no process.

    Primaries are compared by address, not by ID: after a restart the map may still have
    the old ID.
    """
    return (
        (shard.processes[0].host, shard.processes[0].port)
        if shard.processes
        else ("", 0)
    )


class _MapWatch:
    """Ends ``timeout`` once the map names another primary for the shard."""

    def __init__(self, router: Router, shard: Shard, timeout: asyncio.Timeout) -> None:
        self._router, self._shard, self._timeout = router, shard, timeout
        self._timer = router.loop.call_later(_RETRY_S, self._check)

    def close(self) -> None:
        self._timer.cancel()

    def _check(self) -> None:
        current = self._router.shards.map.by_id[self._shard.id]
        if primary_address(current) == primary_address(self._shard):
            self._timer = self._router.loop.call_later(_RETRY_S, self._check)
        else:
            self._timeout.reschedule(0)


class Dialer:
    def __init__(self, router: Router, certificates: Certificates | None) -> None:
        self._router = router
        self._certificates = certificates
        self._own_host = own_address(router.settings.bind)
        # A shard's Unix socket serves nothing without a preamble.
        self._probe_preamble = make_preamble(
            router.secret, _LOOPBACK, _PLAIN, _LOOPBACK, ROUTER
        )
        # By shard: an event that is set when the one link that retries has stopped.
        self._retrying: dict[int, asyncio.Event] = {}
        make_queue = partial(LinkQueue, has_tls=certificates is not None)
        self._queues: defaultdict[int, LinkQueue] = defaultdict(make_queue)

    async def probe(self, shard: int) -> None:
        """Return once the shard's primary answers a PING, if only with an error.

        A greeting would not do: unlike a reply, it is sent even while commits stall.
        """
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(HOLD_S):
                    opened = await self._try_once(shard, _PROBE)
                # An attempt that failed before it sent the PING counts as a probe too.
                self._router.health.note_probe(shard)
                if opened is not None:
                    opened.sock.close()
                    if not opened.greeting.startswith(b"-BUSY"):
                        return
            await asyncio.sleep(_RETRY_S)

    async def open(self, link: Link) -> None:
        """Open the link, and tell its client the outcome. That takes at most HOLD_S,
        unless many other links are queued for the same shard."""
        client, opened = link.client, None
        slots, queue = self._slots(link), self._queues[link.shard]
        with suppress(TimeoutError):
            opened = await queue.run(partial(self._keep_trying, link, slots), HOLD_S)
        if opened is not None:
            queue.note_answer()

        link.connecting = None
        try:
            if opened is None and self._slots(link) != slots:
                client.reroute(link)
            elif opened is None:
                client.lose(link)
            elif opened.greeting.startswith(b"-"):
                opened.sock.close()
                client.lose(link, opened.greeting)
            else:
                link.attach(opened.sock, opened.tls)
                is_plain = opened.greeting == GREETING
                client.greet(link, None if is_plain else decode_report(opened.greeting))
        except Exception:
            client.close()
            raise

    def _shard(self, link: Link) -> Shard:
        return self._router.shards.map.by_id[link.shard]

    def _slots(self, link: Link) -> tuple[int, int]:
        shard = self._shard(link)
        return shard.first_slot, shard.last_slot

    async def _keep_trying(self, link: Link, slots: tuple[int, int]) -> _Opened | None:
        """Connect, and retry until the shard answers. Return None if it was split
        meanwhile, since the request may now belong elsewhere."""
        own_event: asyncio.Event | None = None
        try:
            while self._slots(link) == slots:
                event = self._retrying.get(link.shard)
                if event is not None and event is not own_event:
                    await event.wait()
                    continue

                shard = self._shard(link)
                if shard.processes and (
                    opened := await self._try_once(
                        shard.id, self._preamble(link, shard)
                    )
                ):
                    link.address = primary_address(shard)
                    return opened

                if link.shard not in self._retrying:
                    own_event = self._retrying[link.shard] = asyncio.Event()
                await asyncio.sleep(_RETRY_S)
        finally:
            if own_event is not None:
                self._retrying.pop(link.shard).set()
        return None

    async def _try_once(self, id_: int, opening: bytes) -> _Opened | None:
        """Connect once; None on failure. Wait for a busy primary, but not for one that
        the map no longer names."""
        router = self._router
        shard = router.shards.map.by_id[id_]
        if not shard.processes:
            return None

        with suppress(OSError):  # Includes TimeoutError.
            async with asyncio.timeout(None) as timeout:
                with closing(_MapWatch(router, shard, timeout)):
                    return await self._connect(shard, opening)
        return None

    def _preamble(self, link: Link, shard: Shard) -> bytes:
        client, secret = link.client, self._router.secret
        address, here = client.address, client.local_address
        mark = CERTIFIED if client.has_certificate else b""

        # A server without --shards takes the router for a standby.
        if not shard.processes[0].supervised:
            return make_preamble(secret, address, _PLAIN, here + mark, ROUTER)
        last = b"%d:%d-%d %d %b" % (client.id, *self._slots(link), VERSION, mark)
        return make_preamble(secret, address, ROUTER, here, last.rstrip())

    async def _connect(self, shard: Shard, opening: bytes) -> _Opened:
        """Connect to the shard's primary and send ``opening``.

        Raises OSError unless a greeting or an error reply comes. A standby, and a shard
        with other slots, just close the connection.
        """
        router, shard_map = self._router, self._router.shards.map
        host, port = shard_map.host_of(shard, self._own_host), shard.processes[0].port
        is_local, certificates = shard_map.is_local(shard), self._certificates

        sock = None
        if certificates is not None and is_local:
            sock = connect_local(host, port, can_use_tls=certificates.work_for_links)

        with ExitStack() as stack:
            if sock is not None:
                stack.enter_context(sock)
                certificates = None
            else:
                family = socket.AF_INET6 if ":" in host else socket.AF_INET
                sock = stack.enter_context(socket.socket(family))
                sock.setblocking(False)
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if not is_local:
                    watch_link(sock, router.settings.tcp_keepalive)
                await router.loop.sock_connect(sock, (host, port))

            opened = await self._exchange(shard.id, sock, certificates, opening)
            stack.pop_all()
        return opened

    async def _exchange(
        self,
        shard: int,
        sock: socket.socket,
        certificates: Certificates | None,
        opening: bytes,
    ) -> _Opened:
        """Start TLS if there are ``certificates``, send ``opening``, and read the
        greeting or the probe's reply."""
        loop, health = self._router.loop, self._router.health
        send, opened_s = partial(loop.sock_sendall, sock), seconds()

        async def receive() -> bytes:
            data = await loop.sock_recv(sock, _CHUNK_BYTES)
            if data:
                health.note_sign_of_life(shard, opened_s)
            return data

        tls = await certificates.connect(receive, send) if certificates else None
        is_probe = opening == _PROBE
        if is_probe and sock.family == socket.AF_UNIX:
            opening = self._probe_preamble + _PROBE
        await send(opening if tls is None else tls.encrypt(opening))
        if is_probe:
            health.note_probe(shard)

        reply = b""
        while not reply.endswith(b"\r\n") or (is_probe and reply == GREETING):
            data = await receive()
            if not data or len(reply) > _GREETING_BYTES_MAX:
                raise ConnectionResetError
            reply += data if tls is None else tls.decrypt(data)

        # A server without --shards greets before it applies protected mode, so an error
        # may follow the greeting.
        return _Opened(sock, tls, reply.removeprefix(GREETING) or GREETING)
