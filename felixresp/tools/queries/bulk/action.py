"""Change the jobs of a selection, and keep an account of what was done."""

from __future__ import annotations

from collections.abc import Iterator

from felixresp.client.errors import ReplyError
from felixresp.client.round_trips import RoundTrips
from felixresp.tools.queries.bulk.survey import Selection
from felixresp.tools.queries.ending import Ended, Ending

STATES = "retrying", "scheduled"
# The subcommands of XJOB, as XGROUP DESCRIBE names those that are allowed.
CHANGES = {"run": "runmany", "cancel": "cancelmany", "dead-letter": "deadletter"}
_IN_DOUBT = "may have run"  # In a router's error.


class Action:
    """Run each of ``steps()``; if the server does not reply, call ``lose()`` and go on.
    After an error the rest of that stream is left, and the other streams go on."""

    def __init__(self, change: str, selection: Selection) -> None:
        self.change, self.selection = change, selection
        self.done = 0
        self.gone = 0  # They had left the selection's state.
        self.unknown = 0  # Their change got no reply.
        self.errors: dict[bytes, str] = {}  # By key.
        self.ending = Ending()
        self.is_stopped = False
        self._key, self._unanswered = b"", 0

    @property
    def left(self) -> int:
        """The jobs that were refused, or not reached."""
        return self.selection.count - self.done - self.gone - self.unknown

    @property
    def is_whole(self) -> bool:
        return not (self.left or self.unknown or self.ending.failures)

    def steps(self) -> Iterator[RoundTrips[None]]:
        for key, ids in self.selection.batches():
            while ids and key not in self.errors and not self.is_stopped:
                yield self._step(key, ids)

    def lose(self, error: str) -> None:
        self.errors[self._key] = error
        self.unknown += self._unanswered
        self._unanswered = 0
        self.ending.lose(error)

    def _step(self, key: bytes, ids: list[bytes]) -> RoundTrips[None]:
        """Change the first of the IDs, and remove those from the list."""
        self._key = key
        if self.errors:  # If the server is still away, no job's outcome is in doubt.
            yield [("PING",)]
        self._unanswered = len(ids)
        start = "XJOB", CHANGES[self.change], key, self.selection.group
        (reply,) = yield [(*start, *ids)]
        if isinstance(reply, ReplyError):
            if _IN_DOUBT not in str(reply):
                self._unanswered = 0
            self.lose(str(reply))
            return
        del ids[: len(reply)]
        rows = list(filter(None, reply))
        self._unanswered = 0
        self.done += len(rows)
        self.gone += len(reply) - len(rows)
        ended = (Ended.from_row(row, self.selection.state) for row in rows)
        if self.change == "cancel":
            yield from self.ending.cancelled(key, ended)
        elif self.change == "dead-letter":
            yield from self.ending.dead(key, self.selection.group, ended)
