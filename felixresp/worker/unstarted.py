"""Return jobs that the worker has claimed, but has not started.

With XNACK's option UNSTARTED such a job counts as never delivered: it can be cancelled,
and absorbs its duplicates. The server checks the job's earlier deliveries by itself.
"""

from __future__ import annotations

_OPTION = "UNSTARTED"
_REFUSAL = f"Unrecognized XNACK option '{_OPTION}'"


def unstarted_nack(
    stream: str, group: str, *receipts: str
) -> tuple[str | bytes | int, ...]:
    """Return the nack for jobs that have not started. Keep it out of transactions,
    where ``Client.send`` cannot repeat it without its last word."""
    return "XNACK", stream, group, "SILENT", "IDS", len(receipts), *receipts, _OPTION


def lacks_unstarted(reply: object) -> bool:
    """Tell whether the server lacks UNSTARTED, as it may during a rolling upgrade."""
    return isinstance(reply, Exception) and _REFUSAL in str(reply)
