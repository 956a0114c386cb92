"""The filter options that XDLQ's subcommands share."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from felixresp.commands.args import Args
from felixresp.commands.error_texts import SYNTAX, CommandError
from felixresp.commands.groups.reason_patterns import REASONS_PER_STEP
from felixresp.commands.groups.xjob.scan import is_of_task, may_have_key
from felixresp.engine.groups.dlq.dead_letters import (
    TOO_LATE_MS,
    DeadLetter,
    note_patterns,
)
from felixresp.engine.groups.dlq.reasons import pattern_id
from felixresp.engine.groups.lanes.fields import value_of
from felixresp.engine.ledger import Ledger
from felixresp.engine.streams.nodes import decode_fields
from felixresp.text.spellings import escaped_spelling, has_text

OPTIONS = frozenset(
    (
        b"REASON",
        b"REASONIS",
        b"REASONCONTAINS",
        b"PATTERN",
        b"CAUSE",
        b"SINCE",
        b"UNTIL",
        b"TEXT",
        b"TASK",
        b"KEY",
    )
)
_PATTERNS_PER_STEP = 1000
_CAUSES = (b"attempts", b"consumer")


@dataclass(slots=True)
class Filters:
    """A dead letter matches if it passes every filter."""

    reason: bytes = b""  # Prefix of the reason.
    reason_is: bytes | None = None
    reason_part: bytes = b""
    pattern: bytes | None = None  # The pattern of the reason, or its ID.
    cause: bytes = b""
    since_ms: int = 0  # Inclusive lower bound of dead_ms.
    until_ms: int = TOO_LATE_MS  # Exclusive upper bound.
    text: bytes | None = None  # Substring of a field name or value.
    escaped: bytes = b""  # ``text`` with JSON's escapes, which matches too; or empty.
    task: bytes | None = None
    key: bytes | None = None
    key_field: bytes = b""  # The group's key-field. A scan sets it before each step.

    def read(self, option: bytes, args: Args, ledger: Ledger) -> None:
        """Parse the value of one filter option. Raises CommandError."""
        if option == b"REASON":
            self.reason = args.bytes()
        elif option == b"REASONIS":
            self.reason_is = args.bytes()
        elif option == b"REASONCONTAINS":
            self.reason_part = args.bytes()
        elif option == b"PATTERN":
            self.pattern = args.bytes()
        elif option == b"CAUSE":
            self.cause = args.bytes().lower()
            if self.cause not in _CAUSES:
                raise CommandError(SYNTAX)
        elif option == b"SINCE":
            self.since_ms = ledger.from_wall_clock(args.int())
        elif option == b"UNTIL":
            self.until_ms = ledger.from_wall_clock(args.int())
        elif option == b"TEXT":
            self.text = args.bytes()
            self.escaped = escaped_spelling(self.text)
        elif option == b"TASK":
            self.task = args.bytes()
        elif option == b"KEY":
            self.key = args.bytes()
        else:
            raise CommandError(SYNTAX)

    @property
    def reads_entries(self) -> bool:
        return self.text is not None or self.task is not None or self.key is not None

    def count_for_step(self, letters: list[DeadLetter], needs_patterns: bool) -> int:
        """Return how many of the letters one step can process. Searching a reason is
        slow, and so is computing a pattern or its ID, so a step gets only a limited
        number of distinct reasons and patterns."""
        reasons: set[bytes] = set()
        patterns: set[bytes | None] = set()
        if self.reason_part or self.pattern is not None or needs_patterns:
            for at, letter in enumerate(letters):
                if self.reason_part or letter.pattern is None:
                    reasons.add(letter.reason)
                patterns.add(letter.pattern)
                if (
                    len(reasons) == REASONS_PER_STEP
                    or len(patterns) == _PATTERNS_PER_STEP
                ):
                    return at + 1
        return len(letters)

    def pick(self, letters: Sequence[DeadLetter]) -> Sequence[DeadLetter]:
        """Apply every filter except TEXT, TASK and KEY, which need the entries."""
        if self.reason or self.reason_is is not None or self.reason_part:
            # Reasons repeat, so test each distinct one once.
            distinct = {letter.reason for letter in letters}
            wanted = {text for text in distinct if self._matches_reason(text)}
            letters = [letter for letter in letters if letter.reason in wanted]

        if self.pattern is not None:
            letters = _with_pattern(letters, self.pattern)
        if self.cause:
            letters = [letter for letter in letters if letter.cause == self.cause]

        since_ms, until_ms = self.since_ms, self.until_ms
        if since_ms > 0 or until_ms < TOO_LATE_MS:
            letters = [each for each in letters if since_ms <= each.dead_ms < until_ms]
        return letters

    def _matches_reason(self, reason: bytes) -> bool:
        if not reason.startswith(self.reason) or self.reason_is not in (None, reason):
            return False
        return self.reason_part in reason

    def may_match_node(self, payload: bytes | None) -> bool:
        """Whether a stream node with this payload may have an entry that passes TEXT
        and KEY. Without a payload to search (None), it may."""
        if payload is None:
            return True
        return self._has_text(payload) and may_have_key(payload, self.key)

    def matches_entry(self, entry: bytes | None) -> bool:
        """Whether a raw entry passes TEXT, TASK and KEY; None is a deleted entry."""
        # Searching the raw entry rules out most entries quickly. A hit may be in the ID
        # or in RESP's length prefixes, so the last line checks the decoded fields.
        if entry is None or not self._has_text(entry):
            return False
        if self.task is not None and not is_of_task(entry, self.task):
            return False
        if self.key is not None and self.key != value_of(entry, self.key_field):
            return False
        return not self.text or any(self._has_text(one) for one in decode_fields(entry))

    def _has_text(self, data: bytes) -> bool:
        return has_text(data, self.text or b"", self.escaped)


def _with_pattern(letters: Sequence[DeadLetter], name: bytes) -> Sequence[DeadLetter]:
    """Select the letters whose reason has the pattern with this text or ID."""
    note_patterns(letters)
    distinct = {letter.pattern or b"" for letter in letters}
    wanted = {pattern for pattern in distinct if name in (pattern, pattern_id(pattern))}
    return [letter for letter in letters if letter.pattern in wanted]
