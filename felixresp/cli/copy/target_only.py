"""Name the keys that only the target has.

They may be old queues whose jobs have run since, or another program's data. So a copy
reports them, and deletes none.
"""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.cli.copy.notes import Notes
from felixresp.cli.copy.paging import key_pages
from felixresp.cli.output.progress import SHOWN_MAX, Report
from felixresp.client.errors import ReplyError
from felixresp.tools.queries.endpoint import Endpoint

_NAME_MAX_BYTES = 200
_ONLY_IN_TARGET = (
    "only in the target, and left there. If they are from an older state of the source,"
    " delete them, or finished jobs run again"
)
_UNCHECKED = "in the target, and the source refuses to say whether it has them"


def report_target_only(
    source: Endpoint,
    target: Endpoint,
    notes: Notes,
    report: Report,
    patterns: Sequence[bytes],
) -> None:
    """Warn of the keys that only the target has. Call this after the copy, which has
    dealt with every key that has a note."""
    found: set[bytes] = set()  # SCAN may list a key twice.
    try:
        for page in key_pages(target, patterns):
            keys = sorted(notes.not_noted(page) - found)
            types = source.ask_all([("TYPE", key) for key in keys])
            for key, kind in zip(keys, types, strict=True):
                if kind == b"none":
                    found.add(key)
                    report.warn(_shortened(key), _ONLY_IN_TARGET)
                elif _is_refusal(kind):
                    report.warn(_shortened(key), _UNCHECKED)

            if len(found) > SHOWN_MAX:
                # No more would be shown, and clients that are paused for the switch are
                # waiting for this run to end.
                return
    except ReplyError as error:
        report.warn(b"keys only in the target", f"cannot look for them: {error}")


def _is_refusal(reply: object) -> bool:
    """Whether the source refused TYPE. MOVED is no refusal: with --node-only, the run
    for another cluster node checks that key."""
    return isinstance(reply, ReplyError) and not str(reply).startswith("MOVED")


def _shortened(key: bytes) -> bytes:
    return key if len(key) <= _NAME_MAX_BYTES else key[:_NAME_MAX_BYTES] + b"..."
