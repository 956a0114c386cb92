"""Turn the settlements of several jobs into one request, and read its replies."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from felixresp.client.round_trips import Command
from felixresp.job_format import FINISH_JOBS_MAX, Result, failed_result
from felixresp.tasks.errors import SerializationError
from felixresp.tasks.execution import Delivery, Settlement
from felixresp.tasks.execution.history import Record, finish_command
from felixresp.tasks.execution.settlement import ack_command
from felixresp.tasks.worker.options import log
from felixresp.worker.failures import Failure

# A result with more characters is sent by itself. A server may close the connection for
# a request of 1 MiB.
_LARGE = 2**18


@dataclass(slots=True, eq=False, repr=False)
class Claim:
    """A job that the worker has. If its claim was lost, a poll may bring it again."""

    first: Delivery
    latest: Delivery
    is_lost: bool = False
    is_cancelled: bool = False
    has_ended: bool = False
    settlement: Settlement = field(init=False)  # Set when the job has ended.

    @property
    def has_large_result(self) -> bool:
        result = self.settlement.result
        return result is not None and len(result.record) > _LARGE

    def nack(self) -> Command:
        """Return the nack for the latest delivery. Only the first was an attempt."""
        settlement = self.settlement
        if self.latest is not self.first and settlement.retry_count is None:
            attempts = self.first.attempt
            if settlement.mode == "SILENT":
                attempts -= 1
            settlement = replace(settlement, retry_count=attempts)
        return settlement.ack_or_nack(self.latest)

    def give_up_result(self) -> None:
        """Make the job a dead letter, as for any result that cannot be sent."""
        job, result = self.first, self.settlement.result
        assert result is not None
        text = (
            f"the server hangs up on a result of {len(result.record)} characters:"
            " return less, or raise proto-max-bulk-len and client-query-buffer-limit"
        )
        log.error("%s %s is a dead letter: %s", job.stream, job.entry_id, text)

        failure = Failure(SerializationError(text))
        self.settlement = Settlement(
            "FATAL",
            failed_result(result.key, result.ttl_s, failure.summary),
            reason=failure.reason,
            extra_commands=self.settlement.extra_commands,
        )


class SentNack(NamedTuple):
    claim: Claim
    delivery: Delivery  # The claim's latest when the nack was built.
    has_worked: bool


@dataclass(slots=True)
class Answer:
    """What the server has done with a batch."""

    acked: list[Claim] = field(default_factory=list)
    nacks: list[SentNack] = field(default_factory=list)
    refused: list[Claim] = field(default_factory=list)  # Their transaction has failed.
    # The IDs of an XACK that missed some entries. After a lost claim, another worker
    # may have dead-lettered a job that has now succeeded.
    maybe_dead: list[str] = field(default_factory=list)
    # The results of jobs that this batch has ended, but that had a result already.
    unstored: list[Result] = field(default_factory=list)
    # Claims that are not settled, because the server has refused XJOB FINISH. They are
    # sent again without their history records.
    to_resend: list[Claim] = field(default_factory=list)
    lost_records: int = 0
    history_refusal: str = ""

    def lose_records(self, count: int, refusal: object) -> None:
        self.lost_records += count
        self.history_refusal = str(refusal)

    def resend_without_records(self, claims: list[Claim], refusal: Exception) -> None:
        self.to_resend += claims
        self.lose_records(sum(1 for one in claims if one.settlement.record), refusal)


class Batch:
    """The commands that settle some jobs of one stream.

    A job's writes share a transaction with its ack or nack. Otherwise the job could be
    acked although its result was refused, or run again with its steps deleted. That
    transaction comes last, and has only the jobs that write something. So a server that
    refuses writes still takes the acks and nacks of the others.
    """

    def __init__(self, stream: str, claims: list[Claim]) -> None:
        self.claims = claims
        extra_commands: list[Command] = []
        writes: list[Command] = []
        with_writes = []
        without_writes = []
        for claim in claims:
            extra_commands += claim.settlement.extra_commands
            if own_writes := claim.settlement.writes():
                writes += own_writes
                with_writes.append(claim)
            else:
                without_writes.append(claim)

        self._plain = _Part(stream, extra_commands, without_writes)
        self._transaction: _Part | None = None
        self.commands = self._plain.commands.copy()
        if with_writes:
            self._transaction = _Part(stream, writes, with_writes)
            self.commands += [("MULTI",), *self._transaction.commands, ("EXEC",)]

    def read(self, replies: list[Any]) -> Answer:
        """Sort the claims by the replies to ``commands``."""
        answer = Answer()
        self._plain.read(replies, answer)
        if self._transaction:
            exec_reply = replies[-1]
            if isinstance(exec_reply, list):
                self._transaction.read(exec_reply, answer)
            elif refusal := self.finish_error(replies):
                answer.resend_without_records(self._transaction.claims, refusal)
            else:
                answer.refused = self._transaction.claims
        return answer

    def finish_error(self, replies: list[Any]) -> Exception | None:
        """Return the error if the server denies XJOB FINISH."""
        for command, reply in zip(self.commands, replies, strict=False):
            if isinstance(reply, Exception) and command[:2] == ("XJOB", "FINISH"):
                return reply
        return None


class _Part:
    """Some commands, then a nack for each job that needs one, then the acks."""

    def __init__(self, stream: str, before: list[Command], claims: list[Claim]) -> None:
        self.claims = claims
        self.commands = before.copy()
        self._commands_before = len(before)
        self._acked: list[Claim] = []
        self._nacked: dict[Claim, Delivery] = {}

        recorded: list[Claim] = []
        records: list[tuple[str, Record]] = []
        for claim in claims:
            if claim.settlement.record:
                recorded.append(claim)
                records.append((claim.first.entry_id, claim.settlement.record))
            elif claim.settlement.mode == "ACK":
                self._acked.append(claim)
            else:
                self._nacked[claim] = claim.latest
                self.commands.append(claim.nack())

        self._acked_ids = [claim.first.entry_id for claim in self._acked]
        if self._acked:
            self.commands.append(ack_command(stream, self._acked_ids))

        self._recorded: list[list[Claim]] = []  # The claims of each XJOB FINISH.
        for at in range(0, len(records), FINISH_JOBS_MAX):
            some = slice(at, at + FINISH_JOBS_MAX)
            self._recorded.append(recorded[some])
            self.commands.append(finish_command(stream, records[some]))

    def read(self, replies: list[Any], answer: Answer) -> None:
        """Add the claims to the answer."""
        counts = iter(replies[self._commands_before :])
        ended = self._acked.copy()
        for claim, delivery in self._nacked.items():
            has_worked = next(counts) == 1
            answer.nacks.append(SentNack(claim, delivery, has_worked))
            if has_worked:
                ended.append(claim)

        if None in replies:
            answer.unstored += self._unstored(ended, replies)

        if self._acked:
            answer.acked += self._acked
            count = next(counts)
            if isinstance(count, int) and count < len(self._acked):
                answer.maybe_dead += self._acked_ids

        for claims, reply in zip(self._recorded, counts, strict=False):
            if isinstance(reply, Exception):
                answer.resend_without_records(claims, reply)
                continue
            answer.acked += claims
            count, refusal = reply
            if refusal:
                answer.lose_records(count, refusal)

    def _unstored(self, claims: list[Claim], replies: list[Any]) -> list[Result]:
        """Return the results of these claims whose SET did not meet its condition."""
        keys = {
            command[1]
            for command, reply in zip(self.commands, replies, strict=False)
            if command[0] == "SET" and reply is None
        }
        results = (claim.settlement.result for claim in claims)
        return [result for result in results if result and result.key in keys]
