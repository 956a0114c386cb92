"""Send the outcomes of one stream's jobs: results, acks and nacks."""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from redis import exceptions

from felixresp.client.round_trips import Command
from felixresp.job_format import GROUP
from felixresp.tasks.errors import SerializationError
from felixresp.tasks.job import JobStatus
from felixresp.tasks.worker.ipc import Assignment
from felixresp.tasks.worker.options import log
from felixresp.worker.client import Client, RedisError, ResponseError, Stopped
from felixresp.worker.consumer import POLL_GRACE_S, nack_command
from felixresp.worker.failures import Failure

_LARGE = 2**18  # Characters. A server may close the connection for 1 MiB.
_ALONE_MAX = 4  # Requests at once for single jobs.
_ATOMIC = "SET", "DEL"
_LINGER_S = 0.01  # For a poll to go with.
_DISCONNECTS_MAX = (
    5  # In a row, for a large result, from a server that answers otherwise.
)
_PAUSE_MAX_S = 5.0


@dataclass(slots=True)
class Claim:
    """A job that the worker has. If its claim was lost, a poll may bring it again."""

    first: Assignment
    latest: Assignment
    is_lost: bool = False
    is_cancelled: bool = False
    commands: list[Command] = field(default_factory=list)  # Empty while it runs.

    @property
    def result(self) -> Command | None:
        return self.commands[0] if self.commands[0][0] == "SET" else None

    @property
    def atomic(self) -> list[Command]:
        """What must not happen without the ack or nack: the result, and the deletion
        of the job's steps."""
        return [one for one in self.commands if one[0] in _ATOMIC]

    def ack_or_nack(self) -> Command:
        """The ack or nack, for the latest delivery. That was no attempt."""
        last = self.commands[-1]
        if self.latest is self.first:
            return last
        old, new = self.first.receipt, self.latest.receipt
        words = tuple(new if word == old else word for word in last)
        if last[0] != "XNACK" or "RETRYCOUNT" in last:
            return words
        return *words, "RETRYCOUNT", self.first.attempt - (last[3] == "SILENT")

    def give_up_result(self) -> None:
        """As for any result that cannot be sent, the job becomes a dead letter."""
        (_, key, record, _, ttl_ms, *_), job = self.commands[0], self.first
        text = (
            f"the server hangs up on a result of {len(str(record))} characters: return"
            " less, or raise proto-max-bulk-len and client-query-buffer-limit"
        )
        log.error("%s %s is a dead letter: %s", job.stream, job.id, text)
        reason = Failure(SerializationError(text)).summary
        record = json.dumps({"status": JobStatus.FAILED, "error": reason})
        nack = nack_command(job.stream, GROUP, "FATAL", job.receipt)
        self.commands[0] = "SET", key, record, "PX", ttl_ms, "NX"
        self.commands[-1] = *nack, "REASON", reason
        self.commands = [one for one in self.commands if one[0] != "DEL"]


class _Batch:
    """The commands that settle some jobs. The results and their acks come last, in one
    transaction."""

    def __init__(self, stream: str, claims: list[Claim]) -> None:
        self.claims = claims
        self.sent_for = [claim.latest for claim in claims]
        stored: list[Claim] = []
        plain: list[Claim] = []
        # Before the results: a subclass's commands may have keys of another slot.
        self._open: list[Command] = []
        self._atomic: list[Command] = []
        for claim in claims:
            self._atomic += (atomic := claim.atomic)
            (stored if atomic else plain).append(claim)
            self._open += [one for one in claim.commands[:-1] if one[0] not in _ATOMIC]
        self._open += _acks_and_nacks(stream, plain)
        self._atomic += _acks_and_nacks(stream, stored)
        self.commands = self._open.copy()
        if stored:
            self.commands += [("MULTI",), *self._atomic, ("EXEC",)]

    def answers(self, replies: list[Any]) -> list[tuple[Command, Any]]:
        """Each command that has run, with its reply."""
        answers = list(zip(self._open, replies, strict=False))
        if self._atomic and isinstance(replies[-1], list):
            answers += zip(self._atomic, replies[-1], strict=True)
        return answers


class Settlements:
    """While the server refuses a result, the job keeps its claim, and does not run
    again."""

    def __init__(
        self,
        client: Client,
        stream: str,
        on_sent: Callable[[list[Claim], list[Assignment]], None],
    ) -> None:
        """``on_sent`` also gets the nacked jobs that a poll has brought back since."""
        self._client = client
        self._stream = stream
        self._on_sent = on_sent
        self.expects_poll = False  # The stream has a backlog.
        self._tasks = asyncio.TaskGroup()
        self._unsent: list[Claim] = []
        self._has_unsent = asyncio.Event()
        self._few_at_once = asyncio.Semaphore(_ALONE_MAX)
        self._refusals: set[str] = set()  # Those logged since all went well.
        self._has_advised = False

    def add(self, claim: Claim) -> None:
        self._unsent.append(claim)
        self._has_unsent.set()

    async def run(self) -> None:
        """What finishes during one round trip goes out together in the next."""
        async with self._tasks:
            while await self._has_unsent.wait():
                if self.expects_poll:
                    await asyncio.sleep(_LINGER_S)
                self._has_unsent.clear()
                if batch := self._take():
                    await self._send(batch, [], math.inf)

    async def send_before(self, poll: list[Command]) -> list[Any]:
        """Return the poll's replies. With a backlog it does not block, and what is
        unsent shares its round trip and its fsync."""
        batch = self._take() if self.expects_poll else None
        if batch and (own := await self._send(batch, poll, POLL_GRACE_S)):
            return own
        return await self._client.send(poll, grace_s=POLL_GRACE_S)

    def _take(self) -> _Batch | None:
        unsent, self._unsent, small = self._unsent, [], []
        for claim in unsent:
            if _is_large(claim):
                self._tasks.create_task(self._retry_alone(claim))
            else:
                small.append(claim)
        return _Batch(self._stream, small) if small else None

    async def _send(
        self, batch: _Batch, poll: list[Command], grace_s: float
    ) -> list[Any]:
        """Try once, since the batch's size may be why it fails. Return the poll's
        replies, or none after a failure."""
        try:
            replies = await self._exchange(batch.commands, poll, grace_s)
        except (RedisError, OSError, Stopped):
            for claim in batch.claims:
                self._tasks.create_task(self._retry_alone(claim))
            return []
        self._tasks.create_task(self._finish(batch, replies[: len(batch.commands)]))
        return replies[len(batch.commands) :]

    async def _finish(self, batch: _Batch, replies: list[Any]) -> None:
        for claim in await self._conclude(batch, replies):
            self._tasks.create_task(self._retry_alone(claim))

    async def _retry_alone(self, claim: Claim) -> None:
        """Alone, so that it holds up no other job."""
        pause_s, disconnects = 0.1, 0
        while True:
            async with self._few_at_once:
                batch = _Batch(self._stream, [claim])
                try:
                    replies = await self._exchange(batch.commands, [], math.inf)
                    if not await self._conclude(batch, replies):
                        self._has_advised = False
                        return
                    disconnects = 0
                    self._advise()
                except (RedisError, OSError) as error:
                    if str(error).startswith("MISCONF"):
                        self._advise()
                    is_up = await self._wait_for_server()
                    is_disconnect = isinstance(error, exceptions.ConnectionError)
                    disconnects = disconnects + 1 if is_up and is_disconnect else 0
            if disconnects >= _DISCONNECTS_MAX and _is_large(claim):
                claim.give_up_result()
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, _PAUSE_MAX_S)

    def _advise(self) -> None:
        if not self._has_advised:
            self._has_advised = True
            log.warning(
                "finished jobs hold up %s until the server takes their results: if it"
                " is full, give it room, and lower the tasks' result_ttl",
                self._stream,
            )

    async def _wait_for_server(self) -> bool:
        """Return False if it refuses the worker."""
        try:
            await self._client.call("EXISTS", self._stream, grace_s=math.inf)
        except RedisError as error:
            self._log_refusals({f"EXISTS: {error}"})
            return False
        return True

    async def _conclude(self, batch: _Batch, replies: list[Any]) -> list[Claim]:
        """Return the claims whose results were refused. If any other command is, its
        claim expires and the job is redelivered.

        A poll may have brought a job while its nack was under way: as a retry if the
        nack has worked, and else because the claim was lost before.
        """
        answers = batch.answers(replies)
        await self._discard_dead_letters(answers)
        nacked = {one[6]: reply for one, reply in answers if one[0] == "XNACK"}
        settled, redelivered, refused = [], [], []
        for claim, job in zip(batch.claims, batch.sent_for, strict=True):
            if not isinstance(replies[-1], list) and claim.atomic:
                refused.append(claim)
            elif claim.latest is job or claim.commands[-1][0] == "XACK":
                settled.append(claim)
            elif nacked.get(job.receipt) == 1:
                settled.append(claim)
                redelivered.append(claim.latest)
            else:
                self.add(claim)
        self._on_sent(settled, redelivered)
        return refused

    async def _discard_dead_letters(self, answers: list[tuple[Command, Any]]) -> None:
        """After a lost claim, another worker may have given up on a finished job."""
        for command, count in answers:
            if command[0] == "XACK" and count in range(len(command) - 3):
                discard = "XDLQ", "DISCARD", *command[1:]
                with suppress(RedisError):
                    await self._client.send([discard], grace_s=math.inf)

    async def _exchange(
        self, commands: list[Command], poll: list[Command], grace_s: float
    ) -> list[Any]:
        """An outage or a full disk raises its error."""
        try:
            replies = await self._client.send(
                commands + poll, grace_s=grace_s, once=True
            )
        except ResponseError as error:
            self._log_refusals({str(error)})
            raise
        self._log_refusals(
            {
                f"{command[0]!s}: {reply}"
                for command, reply in zip(commands, replies, strict=False)
                if isinstance(reply, RedisError)
            }
        )
        return replies

    def _log_refusals(self, refusals: set[str]) -> None:
        for text in sorted(refusals - self._refusals):
            log.warning("the server refused a command for %s: %s", self._stream, text)
        self._refusals = refusals


def _acks_and_nacks(stream: str, claims: list[Claim]) -> list[Command]:
    """The acks go in one command."""
    commands = [claim.ack_or_nack() for claim in claims]
    acked = [command[3] for command in commands if command[0] == "XACK"]
    others = [command for command in commands if command[0] != "XACK"]
    return [*others, ("XACK", stream, GROUP, *acked)] if acked else others


def _is_large(claim: Claim) -> bool:
    result = claim.result
    return result is not None and len(str(result[2])) > _LARGE
