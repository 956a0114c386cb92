"""Change the jobs of a selection, and keep an account of what was done."""

from __future__ import annotations

from collections.abc import Iterator

from felixresp.client.errors import ReplyError
from felixresp.client.round_trips import RoundTrips, ask
from felixresp.tools.queries.bulk.survey import Selection
from felixresp.tools.queries.ending import Ended, Ending
from felixresp.tools.queries.queues.letter_change import redrive

STATES = "retrying", "scheduled"  # Every change applies to these.
_NAMED_STATES = "waiting", "suspended"  # XJOB CANCELMANY takes these only if told to.
STATES_OF = {
    "run": STATES,
    "retry": ("retrying", "dead"),
    "cancel": (*STATES, *_NAMED_STATES),
    "dead-letter": STATES,
}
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
        for key, state, ids in self.selection.batches():
            while ids and key not in self.errors and not self.is_stopped:
                yield self._step(key, state, ids)

    def lose(self, error: str) -> None:
        self.errors[self._key] = error
        self.unknown += self._unanswered
        self._unanswered = 0
        self.ending.lose(error)

    def _step(self, key: bytes, state: str, ids: list[bytes]) -> RoundTrips[None]:
        """Change the first of the IDs, and remove those from the list."""
        self._key = key
        if self.errors:  # If the server is still away, no job's outcome is in doubt.
            yield [("PING",)]
        self._unanswered = len(ids)
        try:
            if state == "dead":
                yield from self._redrive(key, ids)
            else:
                yield from self._change(key, state, ids)
        except ReplyError as error:
            if _IN_DOUBT not in str(error):
                self._unanswered = 0
            self.lose(str(error))

    def _redrive(self, key: bytes, ids: list[bytes]) -> RoundTrips[None]:
        done = yield from redrive(key, self.selection.group, ids)
        self._count(len(ids), done)
        ids.clear()

    def _change(self, key: bytes, state: str, ids: list[bytes]) -> RoundTrips[None]:
        subcommand = CHANGES["run" if self.change == "retry" else self.change]
        option = [state] if state in _NAMED_STATES else []
        start = "XJOB", subcommand, key, self.selection.group
        (reply,) = yield from ask((*start, *option, *ids))
        del ids[: len(reply)]
        rows = list(filter(None, reply))
        self._count(len(reply), len(rows))
        ended = (Ended.from_row(row, state) for row in rows)
        if self.change == "cancel":
            yield from self.ending.cancelled(key, ended)
        elif self.change == "dead-letter":
            yield from self.ending.dead(key, self.selection.group, ended)

    def _count(self, answered: int, done: int) -> None:
        self._unanswered = 0
        self.done += done
        self.gone += answered - done
