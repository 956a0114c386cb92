"""Send the acks and nacks of one stream's jobs, ahead of its next poll."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from felixresp.client.round_trips import fields_of
from felixresp.worker.client import (
    Client,
    Command,
    RedisError,
    ResponseError,
    Stopped,
)
from felixresp.worker.consumer import POLL_GRACE_S, Consumer, ReplyLost, nack_command
from felixresp.worker.failures import warn
from felixresp.worker.unsent import LINGER_S, Unsent
from felixresp.worker.unstarted import unstarted_nack

# How long a stopping worker waits for the server. Docker kills it after 10 seconds.
SETTLE_GRACE_S = 5.0
_NACKED = "silent", "fail", "fatal", "suspend"


@dataclass(slots=True, eq=False)
class Ack:
    """The ack of a job, or its nack."""

    entry_id: str
    receipt: str
    mode: Literal["ACK", "FAIL", "FATAL", "UNSTARTED"] = "ACK"
    reason: bytes | None = None
    # An ack may still finish the job after its claim has ended, since the work is done.
    # But the job's own code may have ended the claim with a nack.
    after_claim: Literal["always", "unless nacked", "never"] = "always"
    error: Exception | None = None  # This is set if the server has not taken the ack.


class Acks:
    """Sends one batch at a time, and lets no poll overtake it.

    So a job's slot may count as free once its ack is added: the server ends that claim
    before it grants the next.
    """

    def __init__(
        self,
        client: Client,
        consumer: Consumer,
        on_sent: Callable[[list[Ack]], None],
        linger_s: float = LINGER_S,
    ) -> None:
        self._client = client
        self._consumer = consumer
        self._on_sent = on_sent

        self.unsent: Unsent[Ack] = Unsent(linger_s)
        self._sending = asyncio.Lock()
        # These jobs were acked by ID since the last poll began, because their claims
        # had expired. That poll may have brought them again.
        self.acked_late: set[str] = set()

    async def run(self) -> None:
        """Send the acks that no poll takes along, until this is cancelled."""
        while True:
            await self.unsent.wait_until_due()
            await self.flush()

    async def flush(self) -> None:
        """Send all acks that were added so far, and wait for the replies."""
        async with self._sending:
            if batch := self.unsent.take():
                try:
                    await self._read(batch, await self._send(self._commands(batch)))
                except (RedisError, OSError, Stopped) as error:
                    self._give_up(batch, error)
                self._on_sent(batch)

    async def send_before(self, poll: list[Command]) -> list[Any]:
        """Send a poll after all acks, and return its replies.

        If a poll is expected, it must not block, and the acks share its request. Raises
        ReplyLost if that request fails: the acks are then sent again without the poll.
        """
        self.acked_late.clear()
        if not self.unsent.expects_poll:
            await self.flush()
        else:
            async with self._sending:
                if batch := self.unsent.take():
                    return await self._send_with_poll(batch, poll)
        return await self._client.send(poll, grace_s=POLL_GRACE_S)

    async def _send_with_poll(self, batch: list[Ack], poll: list[Command]) -> list[Any]:
        commands = self._commands(batch)
        try:
            replies = await self._send(commands + poll, once=True)
            await self._read(batch, replies[: len(commands)])
        except Stopped as error:
            self._give_up(batch, error)
            self._on_sent(batch)
            raise
        except (RedisError, OSError) as error:
            self.unsent.put_back(batch)
            raise ReplyLost from error

        self._on_sent(batch)
        return replies[len(commands) :]

    def _commands(self, batch: list[Ack]) -> list[Command]:
        """Return a command for each nack, and then one for all acks."""
        stream, group = self._consumer.stream, self._consumer.group
        commands: list[Command] = []
        acked = []
        for one in batch:
            if one.mode == "ACK":
                acked.append(
                    one.entry_id if one.after_claim == "always" else one.receipt
                )
            elif one.mode == "UNSTARTED":
                commands.append(unstarted_nack(stream, group, one.receipt))
            else:
                reason = ("REASON", one.reason) if one.reason else ()
                commands.append(
                    nack_command(stream, group, one.mode, one.receipt, *reason)
                )
        if acked:
            commands.append(("XACK", stream, group, *acked))
        return commands

    async def _read(self, batch: list[Ack], replies: list[Any]) -> None:
        nacks = [one for one in batch if one.mode != "ACK"]
        for nack, reply in zip(nacks, replies, strict=False):
            if isinstance(reply, ResponseError):
                self._give_up([nack], reply)

        if acks := [one for one in batch if one.mode == "ACK"]:
            count = replies[-1]
            if isinstance(count, ResponseError):
                self._give_up(acks, count)
            elif count < len(acks):
                await self._ack_expired(acks)

    async def _ack_expired(self, acks: list[Ack]) -> None:
        """Ack jobs by ID, as some of their receipts were no longer valid. But keep the
        retry or the dead letter that a job has asked for with a nack of its own."""
        stream, group = self._consumer.stream, self._consumer.group
        ids = [one.entry_id for one in acks if one.after_claim == "unless nacked"]
        if not ids:
            return

        reports = await self._send([("XEXPLAIN", stream, group, id_) for id_ in ids])
        done = [
            id_
            for id_, report in zip(ids, reports, strict=True)
            if not _may_have_nacked(self._consumer.name, report)
        ]
        if done:
            await self._client.call(
                "XACK", stream, group, *done, grace_s=SETTLE_GRACE_S
            )
            self.acked_late.update(done)

    async def _send(
        self, commands: Sequence[Command], *, once: bool = False
    ) -> list[Any]:
        return await self._client.send(commands, grace_s=SETTLE_GRACE_S, once=once)

    def _give_up(self, batch: list[Ack], error: Exception) -> None:
        """Log what the server has not taken. Those claims expire anyway."""
        for one in batch:
            one.error = error
            is_done = one.mode == "ACK"
            fate = "is done but may be redelivered" if is_done else "was not given back"
            warn("%s %s %s: %s", self._consumer.stream, one.entry_id, fate, error)


def _may_have_nacked(consumer: str, report: object) -> bool:
    """Tell by XEXPLAIN's reply whether a nack ended the consumer's last claim, or the
    server refuses to say, as it does when the stream is deleted."""
    if isinstance(report, ResponseError):
        return True
    for attempt in map(fields_of, reversed(fields_of(report)["history"])):
        if attempt["consumer"] == consumer and attempt["ended"] != "standing":
            return attempt["ended"] in _NACKED
    return False
