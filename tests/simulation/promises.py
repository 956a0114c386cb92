"""The engine's promises by name, so that a failure says which one was broken.

The first group is what docs/concepts.md promises. The second says where the model
differs. Only the first failure of a step is reported, so the most specific checks
come first.
"""

from __future__ import annotations

from enum import Enum


class Promise(Enum):
    CURSOR_GAP = "the cursor never stands over a gap"
    CURSOR_BACK = "the cursor never moves back but by a seek or SETID"
    RESERVED_ONCE = "a reserved entry is never given twice"
    CLAIMED_ONCE = "a poll never hands out what another member holds"
    NOT_AFTER_ACK = "nothing finished is handed out"
    NOT_AFTER_DEATH = "nothing dead is handed out"
    DELAY_NOT_EARLY = "a delayed entry is never handed out early"
    DELAY_KEPT = "a delay outlives a restart"
    NEEDED_KEPT = "ACKED deletes nothing that a group still needs"
    REFERENCES_GONE = "after DELREF no group knows the entry"
    CAP = "a poll never passes the cap"
    BOUND = "nothing is handed out more often than the bound allows"
    OWED_FIRST = "owed entries go out before new ones, lowest ID first"
    PAYLOAD = "an entry is handed out as it was written"
    RECEIPT_STALE = "a stale, forged or foreign receipt settles nothing"
    LETTER_KEPT = "a dead letter is listed or owed, never neither"
    REDRIVEN_KEPT = "a redriven entry stays in play over a restart"
    AHEAD_KEPT = "what is finished above the head stays finished"
    CLAIMS_KEPT = "a clean stop keeps every claim"
    ATTEMPTS = "every hand-out counts one attempt, and only SILENT takes it back"
    SEEK_VOIDS = "a seek voids every claim"
    WAITER_WOKEN = "who waits is woken by whatever there is for it"
    ARMED = "the timer is set to the earliest deadline"
    STATES = "a pending entry is claimed, delayed or owed: exactly one"
    COUNTS = "the counters equal a recount"
    LAG = "the lag equals a recount"
    IN_USE = "a consumer in use is never dropped"
    UNUSED = "an unused consumer is dropped in time"
    MODE_REDIS = "in mode redis no claim has a deadline"

    DUE_ONCE = "a scheduled entry is appended once, not early, by time and ticket"
    DUE_IN_TIME = "what is due is appended"
    CRON_ONCE = "each time of a cron schedule appends one entry"
    UNIQUE = "an entry absorbs an XADD exactly while it waits"
    BACKLOG_LIMIT = "XADD is refused exactly at MAX-BACKLOG"
    QUEUE_EMPTIED = "retention QUEUE leaves only what a group needs"
    BELOW_NEW = "the cursor and last-delivered-id are below every new entry"
    KEY_LIMIT = "no key has more entries in flight than its limit"
    KEY_PAUSED = "no entry of a paused key is handed out"
    KEY_COUNTS = "the counts and rules that are shown for keys equal a recount"
    KEY_ORDER = "entries of one key and priority go out lowest ID first"
    PRIORITY = "a poll takes the highest priority of the open lanes, retry or not"
    FAIR_TURNS = "no lane goes twice while another of its rank waits"
    RATE = "no window has more hand-outs than its rate"
    BREAKER = "an open breaker lets one probe through at a time"
    MAX_AGE = "a poll finishes exactly the entries that are too old"
    LAST_ALONE = "a last attempt that follows no nack has a reply of its own"
    NOTHING_HELD_BACK = "a reply is short only if nothing more may go in it"

    NOTHING_CHANGED = "a verb that needs more in memory has changed nothing"
    SAME_JOURNAL = "the journal tells the same state"
    SAME_STREAM = "the stream is the model's"
    SAME_REPLY = "the reply is the model's"
    SAME_HEAD = "the head is the model's"
    SAME_PENDING = "what is pending is the model's"
    SAME_CLAIMS = "who holds what, since and until when, is the model's"
    SAME_DELIVERIES = "the delivery counts are the model's"
    SAME_DEAD = "the dead letters are the model's"
    SAME_STORY = "the history of attempts is the model's"
    SAME_CONSUMERS = "the consumers are the model's"
    SAME_RESERVED = "what is reserved is the model's"
    SAME_PERIOD = "the period of single replies is the model's"
    SAME_SETTINGS = "the settings in force are the model's"


class Broken(AssertionError):
    """A promise was broken."""

    def __init__(self, promise: Promise, told: object) -> None:
        super().__init__(f"BROKEN: {promise.value} [{promise.name}]: {told}")
        self.promise = promise


def require(promise: Promise, holds: bool, told: object = "") -> None:
    if not holds:
        raise Broken(promise, told)


def same(promise: Promise, engine: object, model: object) -> None:
    if engine != model:
        where, one, other = _difference(engine, model)
        raise Broken(promise, f"{where} engine {one!r}, model {other!r}")


def _difference(one: object, other: object) -> tuple[str, object, object]:
    """Where two descriptions differ first."""
    if isinstance(one, dict) and isinstance(other, dict):
        for key in (*one, *other):
            if one.get(key) != other.get(key) and key in one and key in other:
                where, *parts = _difference(one[key], other[key])
                return f"{key}: {where}", parts[0], parts[1]
    return "", one, other
