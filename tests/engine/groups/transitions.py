"""The delivery state machine of a group in mode lease, as a table of event x state.

Each cell is a transition or a refusal. A refused command returns 0 or nothing, and
leaves the entry unchanged. The table is the specification: a test drives a group
through every cell, and docs/internals/states.md is generated from it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

NEW = "new"
CLAIMED = "claimed"
RESERVED = "reserved"  # Claimed, and reserved for the connection that reclaimed it.
DELAYED = "delayed"
SUSPENDED = "suspended"
OWED = "owed"
REDRIVEN = "redriven"  # Owed, and survives a seek.
DEAD = "dead"  # Dead-lettered after its last attempt.
REJECTED = "rejected"  # Dead-lettered by a consumer.
FINISHED = "finished"
ABSENT = "absent"  # Deleted before the group reached it.

STATES = (
    NEW,
    CLAIMED,
    RESERVED,
    DELAYED,
    SUSPENDED,
    OWED,
    REDRIVEN,
    DEAD,
    REJECTED,
    FINISHED,
)


@dataclass(frozen=True, slots=True)
class Step:
    """The entry's state after an event.

    ``spent`` is the state instead if the entry is out of attempts, and ``gone`` if it
    was deleted from the stream. Empty means no special case.
    """

    to: str  # Empty if the command is refused.
    attempts: str = ""  # "+ 1", "- 1", "= 0", "= 1", or empty for unchanged.
    spent: str = ""
    gone: str = ""


Row = Mapping[str, Step]

_HANDED_OUT = Step(CLAIMED, "+ 1", spent=DEAD, gone=FINISHED)
_FIRST = Step(CLAIMED, "= 1")
_FAILED = Step(OWED, spent=DEAD, gone=FINISHED)  # After an expiry or a failure.
_REQUEUED = Step(OWED)
_DONE = Step(FINISHED)
_GIVEN_UP = Step(REJECTED, gone=FINISHED)
_PUT_BACK = Step(OWED, "= 0")
_REDRIVEN = Step(REDRIVEN, "= 0")
_FORCED = Step(CLAIMED, "= 1")


def _no(*states: str, gone: str = "") -> Row:
    return dict.fromkeys(states, Step("", gone=gone))


def _stays(*states: str, gone: str = "") -> Row:
    """The state stays the same, but the deadline or the counts change."""
    return {state: Step(state, gone=gone) for state in states}


def _all(step: Step, *states: str) -> Row:
    return dict.fromkeys(states, step)


_HELD = CLAIMED, RESERVED
_LATER = DELAYED, SUSPENDED
_AGAIN = OWED, REDRIVEN
_LEFT = DEAD, REJECTED, FINISHED

# fmt: off
TABLE: Mapping[str, Row] = {
    "poll": {NEW: _FIRST, **_all(_HANDED_OUT, *_AGAIN), **_no(*_HELD, *_LATER, *_LEFT)},
    "poll NOACK": {
        NEW: _DONE, **_all(Step(FINISHED, spent=DEAD), *_AGAIN),
        **_no(*_HELD, *_LATER, *_LEFT)},
    "poll CLAIM": {
        NEW: _FIRST, **_all(_HANDED_OUT, *_HELD, *_AGAIN), **_no(*_LATER, *_LEFT)},
    "poll by the reserving connection": {
        NEW: _FIRST, **_all(_HANDED_OUT, RESERVED, *_AGAIN),
        **_no(CLAIMED, *_LATER, *_LEFT)},
    "poll RECLAIM by its member": {
        NEW: _FIRST, **_all(_HANDED_OUT, *_HELD, *_AGAIN), **_no(*_LATER, *_LEFT)},
    "poll RECLAIM cut short": {
        CLAIMED: Step(RESERVED), **_stays(RESERVED),
        **_no(NEW, *_LATER, *_AGAIN, *_LEFT)},
    "history on another connection": {
        CLAIMED: Step(CLAIMED, "+ 1", spent=DEAD, gone=CLAIMED),
        OWED: Step(CLAIMED, "+ 1", spent=DEAD, gone=OWED),
        **_no(NEW, RESERVED, *_LATER, REDRIVEN, *_LEFT)},
    "reply lost": {
        **_all(Step(OWED, "- 1"), *_HELD), **_no(NEW, *_LATER, *_AGAIN, *_LEFT)},
    "XCLAIM by its holder": {
        **_stays(*_HELD, gone=FINISHED), **_all(_HANDED_OUT, *_AGAIN),
        **_no(*_LATER, gone=FINISHED), **_no(NEW, *_LEFT)},
    "XCLAIM by another": {
        **_all(_HANDED_OUT, *_HELD, *_AGAIN), **_no(*_LATER, gone=FINISHED),
        **_no(NEW, *_LEFT)},
    "XCLAIM FORCE by another": {
        **_all(_HANDED_OUT, *_HELD, *_LATER, *_AGAIN), **_all(_FORCED, NEW, *_LEFT)},
    "XAUTOCLAIM by another": {
        **_all(_HANDED_OUT, *_HELD, *_AGAIN), **_no(NEW, *_LATER, *_LEFT)},
    "ack": {
        **_all(_DONE, *_HELD, *_LATER, *_AGAIN, DEAD), **_no(NEW, REJECTED, FINISHED)},
    "ack by its receipt": {
        **_all(_DONE, *_HELD), **_no(NEW, *_LATER, *_AGAIN, *_LEFT)},
    "ack by a stale receipt": _no(*STATES),
    "XEXTEND": {**_stays(*_HELD), **_no(NEW, *_LATER, *_AGAIN, *_LEFT)},
    "XEXTEND by a stale receipt": _no(*STATES),
    "nack SILENT": {
        **_all(Step(OWED, "- 1", gone=FINISHED), *_HELD),
        **_no(NEW, *_LATER, *_AGAIN, *_LEFT)},
    "nack SILENT SUSPEND": {
        **_all(Step(SUSPENDED, "- 1", gone=FINISHED), *_HELD),
        **_no(NEW, *_LATER, *_AGAIN, *_LEFT)},
    "nack FAIL": {**_all(_FAILED, *_HELD), **_no(NEW, *_LATER, *_AGAIN, *_LEFT)},
    "nack FAIL with a delay": {
        **_all(Step(DELAYED, spent=DEAD, gone=FINISHED), *_HELD),
        **_no(NEW, *_LATER, *_AGAIN, *_LEFT)},
    "nack FAIL FORCE": {
        **_all(_FAILED, *_HELD), **_no(*_LATER, *_AGAIN),
        **_all(_REDRIVEN, DEAD, REJECTED), **_all(_PUT_BACK, NEW, FINISHED)},
    "nack FATAL": {**_all(_GIVEN_UP, *_HELD, *_LATER, *_AGAIN), **_no(NEW, *_LEFT)},
    "nack by a stale receipt": _no(*STATES),
    "lapse": {**_all(_FAILED, *_HELD), **_no(NEW, *_LATER, *_AGAIN, *_LEFT)},
    "delay over": {
        **_all(_REQUEUED, *_LATER), **_no(NEW, *_HELD, *_AGAIN, *_LEFT)},
    "connections closed": {
        RESERVED: Step(CLAIMED), **_no(NEW, CLAIMED, *_LATER, *_AGAIN, *_LEFT)},
    "disconnect grace over": {
        **_all(Step(OWED, gone=FINISHED), *_HELD),
        **_no(NEW, *_LATER, *_AGAIN, *_LEFT)},
    "consumer removed": {
        **_all(_REQUEUED, *_HELD), **_no(NEW, *_LATER, *_AGAIN, *_LEFT)},
    "crash": {**_all(_REQUEUED, *_HELD), **_no(NEW, *_LATER, *_AGAIN, *_LEFT)},
    "clean restart": {
        RESERVED: Step(CLAIMED), **_no(NEW, CLAIMED, *_LATER, *_AGAIN, *_LEFT)},
    "redrive": {
        **_all(_REDRIVEN, DEAD, REJECTED),
        **_no(NEW, *_HELD, *_LATER, *_AGAIN, FINISHED)},
    "discard": {
        **_all(_DONE, DEAD, REJECTED), **_no(NEW, *_HELD, *_LATER, *_AGAIN, FINISHED)},
    "XDELEX DELREF": {
        NEW: Step(ABSENT), **_all(_DONE, *_HELD, *_LATER, *_AGAIN, DEAD, REJECTED),
        **_no(FINISHED)},
    "seek below it": {
        **_all(Step(NEW, gone=ABSENT), *_HELD, *_LATER, OWED), FINISHED: Step(NEW),
        **_no(NEW, REDRIVEN, DEAD, REJECTED)},
    "seek beyond it": {
        **_all(_DONE, NEW, *_HELD, *_LATER, OWED), **_no(REDRIVEN, *_LEFT)},
    "SETID below it": {
        FINISHED: Step(NEW), **_no(NEW, *_HELD, *_LATER, *_AGAIN, DEAD, REJECTED)},
    "SETID beyond it": {NEW: _DONE, **_no(*_HELD, *_LATER, *_AGAIN, *_LEFT)},
}
# fmt: on
