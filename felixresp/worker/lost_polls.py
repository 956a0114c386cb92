"""Give back the jobs that were claimed by a poll whose reply was lost.

Were those claims to expire, each job would lose an attempt.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from felixresp.client.round_trips import Command, RoundTrips
from felixresp.job_format import GROUP_LIMIT_MAX


def give_back_unknown(
    stream: str, group: str, consumer: str, is_known: Callable[[Any], bool]
) -> RoundTrips[None]:
    """Nack the consumer's claims whose entry IDs the worker does not know.

    No poll may run meanwhile. If the server refuses, the claims are left to expire.
    """
    all_claims = "-", "+", GROUP_LIMIT_MAX, consumer
    (pending,) = yield [("XPENDING", stream, group, *all_claims)]
    if isinstance(pending, Exception):
        return

    if ids := [entry_id for entry_id, *_ in pending if not is_known(entry_id)]:
        claims: Command = "IDS", len(ids), *ids, "CONSUMER", consumer
        yield [("XNACK", stream, group, "SILENT", *claims)]
