"""A link: one client's connection to one shard.

Replies are counted and passed on as they arrive. Where their number is unknown, as for
SUBSCRIBE, the router asks the shard for a report of the connection's state. The report
comes after the last reply, so it marks their end.

A call is a request of the router's own: its reply goes to the router, not the client.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from felixresp.clock import seconds
from felixresp.protocol.router_link import (
    ADOPT,
    CONFIRM,
    DISMISSED,
    IDLE,
    REPORT,
    Report,
    Session,
    decode_report,
)
from felixresp.router.frames import PUSH, Frames
from felixresp.router.operation import NO_PRIMARY, Call
from felixresp.router.poller import Peer

if TYPE_CHECKING:
    from asyncio import Task

    from felixresp.router.client import Client

_READ_BYTES: Final = 64 * 1024
_SHORT: Final = 512
# RESP headers for lengths below _SHORT. A bulk header also ends the line before it.
_BULK_HEADERS: Final[list[bytes]] = [b"\r\n$%d\r\n" % size for size in range(_SHORT)]
_ARRAY_HEADERS: Final[list[bytes]] = [b"*%d" % count for count in range(_SHORT)]
_BROKEN: Final = b"-TRYAGAIN the link to shard %d broke; the command may have run\r\n"


class Link(Peer):
    def __init__(self, client: Client, shard: int) -> None:
        super().__init__(client.router.poller, _READ_BYTES)
        self.client = client
        self.shard = shard
        self.address = ("", 0)  # The host and port of the shard's server.
        self.connecting: Task[None] | None = None
        self.ready = False
        self.transparent = False  # The server has no --shards: only copy bytes.
        self.report = Report()
        self.session: Session | None = None  # The session as the shard knows it.

        self.replies_due = 0
        self.report_due = False
        # Requests were sent whose replies are not counted, and no report follows them.
        self.unreported = False
        self.calls: deque[Call] = deque()
        self.may_block = False  # A request that is under way may block.
        self.used = False  # The link has carried more than the session's setup.
        # The step of the router's timer that confirms the last pop; 0 if none is due.
        self.confirm_step = 0
        self.deferred = b""  # Output that waits for the end of another link's frame.
        self.idle = False  # The link has had no request for ``timeout`` seconds.
        # When the shard was asked something that it should answer at once, or 0.
        self.asked_s = 0.0
        # All requests under way, if another shard could answer them as well.
        self.repeatable: list[list[bytes]] | None = None
        # Coming reports to ignore: their requests were rerouted, or a newer one is due.
        self._stale_reports = 0

        self._out: list[bytes] = []
        self._frames = Frames()
        self._leftover = b""  # An incomplete header at the end of the last read.
        self._frame_parts: list[bytes] = []  # A frame for the router, so far.

    @property
    def busy(self) -> bool:
        """Whether a request is under way."""
        return (
            self.replies_due > 0
            or self.report_due
            or self.unreported
            or len(self.deferred) > 0
        )

    @property
    def is_behind(self) -> bool:
        """Whether the shard has yet to answer a call that was abandoned."""
        return len(self.calls) > 0 and self.calls[0].abandoned

    @property
    def subscribes(self) -> bool:
        return self.report.subscribes or self.report.subscribes_by_slot

    @property
    def has_state(self) -> bool:
        """Whether the client has something at this shard that a new link would lack."""
        report = self.report
        return self.subscribes or report.watches or report.tracks or report.monitors

    @property
    def in_frame(self) -> bool:
        """Whether the client has got only the beginning of a frame."""
        return self._frames.missing > 0 and not self._is_for_router()

    # --- requests

    def put(self, request: list[bytes]) -> None:
        out, count = self._out, len(request)
        out.append(_ARRAY_HEADERS[count] if count < _SHORT else b"*%d" % count)
        for argument in request:
            size = len(argument)
            out.append(_BULK_HEADERS[size] if size < _SHORT else b"\r\n$%d\r\n" % size)
            out.append(argument)
        out.append(b"\r\n")

    def send_control(self, *words: bytes) -> None:
        """Queue a control request, which is for the shard itself."""
        self.put([self.client.router.mark, *words])

    def ask_for_report(self) -> None:
        """Queue a request for a report. If an earlier one is due, it is ignored."""
        self._stale_reports += self.report_due
        self.send_control(REPORT)
        self.report_due, self.unreported = True, False

    def put_unawaited(self, request: list[bytes]) -> None:
        """Queue a request without waiting for the report on the previous one.

        A report costs the shard more than a request does. So if one is due, the next is
        asked for only when it arrives, and covers all requests since.
        """
        # If the client is slow to read, a missing reply is not the shard's fault.
        if self.client.unsent_bytes:
            self.asked_s = 0.0
        self.repeatable = None
        self.put(request)
        if self.report_due:
            self.unreported = True
        else:
            self.ask_for_report()

    def adopt(self, session: Session) -> None:
        """Give the shard this session, before the requests that are not sent yet."""
        if session != self.session:
            later, self._out = self._out, []
            self.send_control(ADOPT, session.encode())
            self._out += later
            self.session = session

    def ask(self, request: Sequence[bytes]) -> Call:
        call = Call(self.shard)
        self.calls.append(call)
        self.used = True
        self.put(list(request))
        return call

    def withdraw(self, call: Call) -> bool:
        """Forget the call if it is the only one, and is not sent yet."""
        if self.ready or list(self.calls) != [call]:
            return False
        self.calls.clear()
        self._out = []
        return True

    def expect_answer(self) -> None:
        """Have the shard marked as late unless it answers soon."""
        if not self.asked_s:
            self.asked_s = seconds()
            self.client.router.health.watch(self.client)

    def withdraw_repeatable(self) -> list[list[bytes]]:
        """Give up the requests that another shard can answer, and return them. This
        shard's replies to them will be dropped."""
        requests, self.repeatable = self.repeatable or [], None
        for _ in requests:
            call = Call(self.shard)
            call.abandoned = True
            self.calls.append(call)

        if self.report_due:
            self._stale_reports += 1
            self.session = None
        self.replies_due, self.report_due, self.asked_s = 0, False, 0.0
        return requests

    def flush(self) -> None:
        if self._out and self.ready:
            data = b"".join(self._out)
            self._out = []
            self.confirm_step, self.idle = 0, False
            self.write(data)

    def confirm(self) -> None:
        """Tell the shard that the client has its popped job."""
        if self.confirm_step:
            self.confirm_step = 0
            self.write(CONFIRM)

    # --- replies

    def on_data(self, data: bytes) -> None:
        client = self.client
        if self.asked_s:
            # The shard is busy with another client's script: try a different shard.
            if self.repeatable and data.startswith(b"-BUSY"):
                client.router.health.suspect(self.shard)
                client.tick()
            self.asked_s, self.repeatable = 0.0, None

        if self.transparent:
            client.write(data)
        else:
            self._split_frames(self._leftover + data if self._leftover else data)
        client.advance()

    def _split_frames(self, data: bytes) -> None:
        """Pass frames to the client, except those that are for the router."""
        frames, client = self._frames, self.client
        at = done = 0  # Data before ``done`` is forwarded or collected.
        size = len(data)
        while at < size:
            start = at
            at = frames.scan(data, at)

            if self._is_for_router():
                if start > done:
                    client.forward(self, data[done:start], False)
                done = at
                self._frame_parts.append(data[start:at])
                if frames.kind:
                    client.count_collected(at - start)
                if not (frames.missing or self.closed):
                    self._handle_router_frame()
            elif not frames.missing and self.replies_due and frames.kind != PUSH:
                self.replies_due -= 1
            if frames.missing or self.closed:
                break

        self._leftover = data[at:] if at < size else b""
        if at > done:
            whole = at - done == size
            client.forward(self, data if whole else data[done:at], frames.missing > 0)

    def _is_for_router(self) -> bool:
        """Whether the current frame is the reply to a call, or one of the shard's own
        lines, such as a report, which begin with a null byte."""
        kind = self._frames.kind
        return kind == 0 or (kind != PUSH and len(self.calls) > 0)

    def _handle_router_frame(self) -> None:
        frame = b"".join(self._frame_parts)
        self._frame_parts = []

        if frame == DISMISSED:
            self.client.dismiss()
        elif frame == IDLE:
            self.client.note_idle(self)
        elif self._frames.kind == 0 and self._stale_reports:
            self._stale_reports -= 1
        elif self._frames.kind == 0:
            self.report_due = False
            if self.unreported:  # Later requests have outdated this report.
                self.ask_for_report()
                self.flush()
            else:
                self.client.take_report(self, decode_report(frame))
        else:
            call = self.calls.popleft()
            call.reply, call.done = frame, True

    # --- closing

    def set_reading(self, reading: bool) -> None:
        """Pause or resume reading, but never pause once the shard has hung up: its last
        bytes, or the end of the link, may mean that the client must be closed too."""
        super().set_reading(reading or self.hung_up)

    def shut_down(self) -> None:
        """Close the sending side. No report can be asked for after that, so if the one
        that is due does not cover all requests, ask for another first."""
        if self.unreported and self.report_due:
            self.ask_for_report()
            self.flush()
        if not self.unsent_bytes:
            super().shut_down()

    def on_change(self) -> None:
        if self.at_eof:
            self.on_lost()
        else:
            if self.hung_up:
                self.set_reading(True)
            self.client.advance()

    def on_lost(self) -> None:
        self.client.lose(self)

    def on_bug(self) -> None:
        self.client.close()

    def close(self, refusal: bytes = b"") -> None:
        """Close, and fail the calls that are under way."""
        if self.connecting is not None:
            self.connecting.cancel()
            self.connecting = None

        # Confirm before closing, or the shard would put back an element that the client
        # has popped, and deliver it twice.
        self.confirm()
        self.close_socket()

        for call in self.calls:
            call.done = call.failed = True
            call.sent = self.ready
            call.reply = refusal or (_BROKEN if self.ready else NO_PRIMARY) % self.shard
        self.calls.clear()
