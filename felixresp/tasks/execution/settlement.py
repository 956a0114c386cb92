"""What the server is told at the end of a run, and the commands that tell it."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal

from felixresp.client.round_trips import Command
from felixresp.client.waking import Report
from felixresp.job_format import GROUP, Result, store
from felixresp.tasks.execution.delivery import Delivery
from felixresp.tasks.execution.history import Record, finish_command
from felixresp.worker.consumer import nack_command
from felixresp.worker.unstarted import unstarted_nack

# The last three are the modes of XNACK: retry, dead-letter, and give back.
Mode = Literal["ACK", "RESCHEDULE", "FAIL", "FATAL", "SILENT"]


@dataclass
class Settlement:
    """An ack or a nack, and what goes with it. Its commands are safe to resend."""

    mode: Mode
    result: Result | None = None
    delay_s: float | None = None  # Until the redelivery.
    reason: bytes | None = None
    retry_count: int | None = None  # Replaces the server's count of attempts.
    suspends: bool = False  # Adds SUSPEND to a SILENT nack with a delay.
    step_keys: Sequence[str] = ()  # These keys are deleted together with the ack.
    new_fields: Sequence[str] = ()  # The fields of the entry that RESCHEDULE adds.
    # These may have keys of another cluster slot, so they cannot be in a transaction.
    extra_commands: Sequence[Command] = ()
    # A child's outcome, for its parent. It is sent before the ack or nack, after which
    # no run would send it again.
    to_parent: Report | None = None
    # The record for the queue's history, sent with the ack.
    record: Record | None = None
    # This adds UNSTARTED to a SILENT nack that has no other option.
    is_unstarted: bool = False

    def commands(self, delivery: Delivery) -> list[Command]:
        """Return all commands for this job alone, in order."""
        return [*self.extra_commands, *self.writes(), self.ack_or_nack(delivery)]

    def writes(self) -> list[Command]:
        """Return the commands that must not take effect without the ack or nack."""
        commands = store(self.result)
        if self.step_keys:
            commands.append(("DEL", *self.step_keys))
        return commands

    def ack_or_nack(self, delivery: Delivery) -> Command:
        stream, receipt = delivery.stream, delivery.receipt
        if self.record:
            return finish_command(stream, [(delivery.entry_id, self.record)])
        if self.mode == "ACK":
            return ack_command(stream, [delivery.entry_id])
        if self.mode == "RESCHEDULE":
            return "XACKADD", stream, GROUP, receipt, stream, *self.new_fields

        options: list[str | bytes | int] = []
        if self.delay_s is not None:
            options += ["DELAY", math.ceil(self.delay_s * 1000)]
        if self.reason is not None:
            options += ["REASON", self.reason]
        if self.retry_count is not None:
            options += ["RETRYCOUNT", self.retry_count]
        if self.suspends:
            options.append("SUSPEND")
        if self.is_unstarted and not options:
            return unstarted_nack(stream, GROUP, receipt)
        return nack_command(stream, GROUP, self.mode, receipt, *options)

    def as_cancelled(self) -> Settlement:
        """Return a copy whose nack only frees the ordering key of a cancelled job.

        That nack is neither a success nor a failure, and with RETRYCOUNT the run still
        counts for rate limits. The result can stay, since it never replaces CANCELLED.
        """
        return replace(
            self,
            mode="SILENT",
            delay_s=None,
            reason=None,
            retry_count=0,
            suspends=False,
            to_parent=None,
            record=None,
        )


def ack_command(stream: str, entry_ids: Sequence[str]) -> Command:
    """Return an ack by ID, not by receipt: the work is done even if a claim expired."""
    return "XACK", stream, GROUP, *entry_ids
