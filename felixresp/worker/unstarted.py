"""Return jobs that the worker has claimed, but has not started.

With XNACK's option UNSTARTED such a job counts as never delivered: it can be cancelled,
and absorbs its duplicates. The server checks the job's earlier deliveries by itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from felixresp.worker.client import Client, Command, ResponseError

UNSTARTED = "UNSTARTED"
_REFUSAL = f"Unrecognized XNACK option '{UNSTARTED}'"


def unstarted_nack(
    stream: str, group: str, *receipts: str
) -> tuple[str | bytes | int, ...]:
    """Return the nack for jobs that have not started. Send it with a FallbackClient."""
    return "XNACK", stream, group, "SILENT", "IDS", len(receipts), *receipts, UNSTARTED


class FallbackClient(Client):
    """Sends a nack again without UNSTARTED if the server lacks that option, as it may
    during a rolling upgrade. The claim would otherwise expire, and cost an attempt.

    The option must be the command's last word, and outside a transaction.
    """

    async def send(
        self, commands: Sequence[Command], *, grace_s: float, once: bool = False
    ) -> list[Any]:
        replies = await super().send(commands, grace_s=grace_s, once=once)

        refused = [
            at
            for at, reply in enumerate(replies)
            if isinstance(reply, ResponseError) and _REFUSAL in str(reply)
        ]
        if refused:
            nacks = [commands[at][:-1] for at in refused]
            counts = await super().send(nacks, grace_s=grace_s, once=once)
            for at, count in zip(refused, counts, strict=True):
                replies[at] = count
        return replies
