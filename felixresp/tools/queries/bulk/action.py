"""Change the jobs of a selection, and keep an account of what was done."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from math import ceil

from felixresp.client.errors import ReplyError
from felixresp.client.round_trips import RoundTrips, ask
from felixresp.client.waking import wake_parents
from felixresp.tools.queries.bulk.dead_letters import xdlq
from felixresp.tools.queries.bulk.other_groups import Losses
from felixresp.tools.queries.bulk.survey import Batch, Selection
from felixresp.tools.queries.ending import Ended, Ending
from felixresp.tools.queries.queues.redriving import redrive
from felixresp.tools.queries.queues.restart import Restart

STATES = "retrying", "scheduled"  # Every change applies to these.
# XJOB CANCELMANY takes jobs in these states only if the request names the state.
_NAMED_STATES = "waiting", "suspended"
STATES_OF = {
    "run": STATES,
    "retry": ("retrying", "dead"),
    "cancel": (*STATES, *_NAMED_STATES),
    "dead-letter": STATES,
}
# The subcommands of XJOB, as XGROUP DESCRIBE names those that are allowed.
CHANGES = {"run": "runmany", "cancel": "cancelmany", "dead-letter": "deadletter"}
_IN_DOUBT = "may have run"  # A router's error has this if the outcome is unknown.
# Unlisted dead letters are those that the server selects by the filter. For each batch
# it searches from the lowest ID again, so a stream gets at most this many batches.
_SEARCHES_MAX = 20
_UNLISTED_BATCH_MIN = 5000


class Action:
    """A change of all jobs of a selection: one of STATES_OF, "redrive" or "discard".

    Run each of ``steps()``; if the server does not reply, call ``lose()`` and go on.
    After an error the rest of that stream is left, and the other streams go on.
    """

    def __init__(
        self,
        change: str,
        selection: Selection,
        restart: Restart | None = None,
        override: str = "",
    ) -> None:
        self.change = change
        self.selection = selection
        self.restart = restart
        self.override = override
        self.losses: Losses = {}  # What a cancel would take from other groups.

        self.done = 0
        self.gone = 0  # Jobs that had left the selection's state.
        self.unknown = 0  # Jobs whose change got no reply.
        self.errors: dict[bytes, str] = {}  # The error of each failed stream, by key.
        self.ending = Ending()
        self.is_stopped = False
        self.stop_signal = 0  # The signal that has stopped it, if any.

        self._current_key = b""
        self._unanswered = 0  # Jobs in the request that awaits its reply.

    @property
    def needs_ids(self) -> bool:
        """Whether the change writes to each job's steps, so a filter is not enough."""
        return bool(self.restart or self.override)

    @property
    def left(self) -> int:
        """Count the jobs that were refused, or not reached."""
        return self.selection.count - self.done - self.gone - self.unknown

    @property
    def is_whole(self) -> bool:
        return not (self.left or self.unknown or self.ending.failures)

    @property
    def busy(self) -> int:
        """Count the jobs among those left that cannot start over yet."""
        return self.restart.busy if self.restart else 0

    def steps(self) -> Iterator[RoundTrips[None]]:
        batches: Iterable[Batch] = self.selection.batches()
        if self.restart:
            # Cancel the children of all jobs before redriving any job. Otherwise a
            # child that is selected with its parent could run.
            batches = list(batches)
            for key, _, ids in batches:
                if self._may_continue(key):
                    yield self._guarded(key, self.restart.prepare(key, ids))

        for key, state, ids in batches:
            while ids and self._may_continue(key):
                if state == "dead":
                    yield self._guarded(key, self._change_dead(key, ids))
                else:
                    yield self._guarded(key, self._change_unfinished(key, state, ids))
        yield from self._unlisted_steps()

        # Without an error or a stop, the jobs that are left over no longer matched.
        if not (self.errors or self.is_stopped):
            self.gone += self.left - self.busy
        # Wake the parents last. A parent that is selected too could otherwise start
        # running, and so escape the change.
        if self.ending.parents:
            yield wake_parents(self.ending.parents)

    def record_failure(self, error: str) -> None:
        """Note that the current stream has failed, and which outcomes are unknown."""
        self.errors[self._current_key] = error
        self.unknown += self._unanswered
        self._unanswered = 0
        self.ending.record_no_reply(error)

    def _unlisted_steps(self) -> Iterator[RoundTrips[None]]:
        """Yield the steps for dead letters that the server selects by the filter."""
        unlisted = self.selection.unlisted
        searches = 1 if self.selection.filter.reads_entries else _SEARCHES_MAX
        for key in unlisted:
            size = max(_UNLISTED_BATCH_MIN, ceil(unlisted[key] / searches))
            while unlisted[key] and self.left and self._may_continue(key):
                yield self._guarded(key, self._change_unlisted(key, size))

    def _may_continue(self, key: bytes) -> bool:
        return key not in self.errors and not self.is_stopped

    def _guarded(self, key: bytes, trips: RoundTrips[None]) -> RoundTrips[None]:
        self._current_key = key
        # After an error, PING first. If the server is still unreachable, that fails
        # before a change is sent, so no more jobs get an unknown outcome.
        if self.errors:
            yield [("PING",)]
        try:
            yield from trips
        except ReplyError as error:
            if _IN_DOUBT not in str(error):
                self._unanswered = 0
            self.record_failure(str(error))

    def _change_dead(self, key: bytes, ids: list[bytes]) -> RoundTrips[None]:
        """Change these dead letters, and empty the list."""
        selection = self.selection
        # Check for orphans again: a parent may have caught its child's failure while
        # the user was being asked to confirm.
        wanted = yield from selection.orphans.filter_ids(key, ids)
        selection.count -= len(ids) - len(wanted)

        self._unanswered = len(wanted)
        busy_before = self.busy
        # A discard keeps a job's steps, since its parent can still retry it.
        if self.change == "discard":
            (done,) = yield from ask(xdlq(self.change, key, selection.group, *wanted))
        else:
            done = yield from redrive(
                key, selection.group, wanted, self.restart, self.override
            )

        self._count_reply(len(wanted) - (self.busy - busy_before), done)
        ids.clear()

    def _change_unlisted(self, key: bytes, size: int) -> RoundTrips[None]:
        """Change the next dead letters that match the filter."""
        selection = self.selection
        remaining = selection.unlisted[key]
        limit = self._unanswered = min(size, remaining, self.left)
        which = "ALL", *selection.filter.options(), "LIMIT", limit
        (done,) = yield from ask(xdlq(self.change, key, selection.group, *which))
        selection.unlisted[key] = remaining - done if done == limit else 0
        self._count_reply(done, done)

    def _change_unfinished(
        self, key: bytes, state: str, ids: list[bytes]
    ) -> RoundTrips[None]:
        """Change as many of the IDs as the server takes in one call, and remove those
        from the front of the list."""
        self._unanswered = len(ids)
        subcommand = CHANGES["run" if self.change == "retry" else self.change]
        option = [state] if state in _NAMED_STATES else []
        group = self.selection.group
        (reply,) = yield from ask(("XJOB", subcommand, key, group, *option, *ids))

        del ids[: len(reply)]
        rows = list(filter(None, reply))
        self._count_reply(len(reply), len(rows))

        ended = (Ended.from_row(row, state) for row in rows)
        if self.change == "cancel":
            yield from self.ending.cancelled(key, ended)
        elif self.change == "dead-letter":
            yield from self.ending.dead(key, group, ended)

    def _count_reply(self, answered: int, done: int) -> None:
        self._unanswered = 0
        self.done += done
        self.gone += answered - done
