"""Which dead letters are meant: the options that all of XDLQ's commands share."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from felixresp.commands.args import Args
from felixresp.commands.error_texts import SYNTAX, CommandError
from felixresp.engine.groups.dead_letters import TOO_LATE_MS, DeadLetter
from felixresp.engine.streams.nodes import decode_fields

OPTIONS = frozenset((b"REASON", b"REASONIS", b"CAUSE", b"SINCE", b"UNTIL", b"TEXT"))
_CAUSES = (b"attempts", b"consumer")


@dataclass(slots=True)
class Filters:
    """A letter has to pass all that were given."""

    reason: bytes = b""  # Its reason begins so.
    reason_is: bytes | None = None
    cause: bytes = b""
    since_ms: int = 0  # It died then or later.
    until_ms: int = TOO_LATE_MS  # It died before this.
    text: bytes | None = None  # A field or a value of its entry has it.

    def read(self, option: bytes, args: Args) -> None:
        """The option's value comes next. Raises CommandError."""
        if option == b"REASON":
            self.reason = args.bytes()
        elif option == b"REASONIS":
            self.reason_is = args.bytes()
        elif option == b"CAUSE":
            self.cause = args.bytes().lower()
            if self.cause not in _CAUSES:
                raise CommandError(SYNTAX)
        elif option == b"SINCE":
            self.since_ms = args.int()
        elif option == b"UNTIL":
            self.until_ms = args.int()
        elif option == b"TEXT":
            self.text = args.bytes()
        else:
            raise CommandError(SYNTAX)

    def pick(self, letters: Sequence[DeadLetter]) -> Sequence[DeadLetter]:
        """Those that pass by what the list says of them: all but the text."""
        if self.reason or self.reason_is is not None:
            # Few reasons are given again and again.
            given = {letter.reason for letter in letters}
            wanted = {text for text in given if self._is_meant(text)}
            letters = [letter for letter in letters if letter.reason in wanted]
        if self.cause:
            letters = [letter for letter in letters if letter.cause == self.cause]
        since_ms, until_ms = self.since_ms, self.until_ms
        if since_ms > 0 or until_ms < TOO_LATE_MS:
            letters = [each for each in letters if since_ms <= each.dead_ms < until_ms]
        return letters

    def _is_meant(self, reason: bytes) -> bool:
        return reason.startswith(self.reason) and self.reason_is in (None, reason)

    def may_find(self, entries: bytes | None) -> bool:
        """Whether the text may be in one of these; with None, nobody knows."""
        return entries is None or (self.text or b"") in entries

    def finds(self, entry: bytes | None) -> bool:
        """Whether the text is in the raw entry; None is one that is gone."""
        text = self.text or b""
        if entry is None or text not in entry:  # The ID and the sizes are in it, too.
            return False
        return any(text in word for word in decode_fields(entry))
