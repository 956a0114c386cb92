"""The parts of one XREAD or XREADGROUP that are under way, and those abandoned.

A reader does not wait for a late shard when another has entries. What the late one then
claims is given back. Where that is impossible (NOACK, mode redis), the connection's
next read of those streams delivers it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable
from typing import NamedTuple, cast

from felixresp.router.fanout import replies
from felixresp.router.fanout.asking import Steps
from felixresp.router.operation import Call, Caller

_NOTE = "abandoned reads"


class _Abandoned(NamedTuple):
    call: Call
    given_back: Call


class Parts:
    """The calls of one read, by shard.

    ``identity`` gives a key that is equal for reads that may deliver each other's
    entries. It is None for a read that claims nothing.
    """

    def __init__(
        self, client: Caller, identity: Callable[[int], Hashable] | None
    ) -> None:
        self.open: dict[int, Call] = {}
        self.answered: dict[int, Call] = {}  # The newest answered call of each shard.
        self.are_empty = True  # Every answer so far was null.
        self._client = client
        self._identity = identity
        self._abandoned = cast(
            "dict[Hashable, _Abandoned]", client.notes.setdefault(_NOTE, {})
        )

    def ask(self, shard: int, request: list[bytes], *, interruptible: bool) -> bool:
        """Send the request, unless this client still waits for the shard."""
        client = self._client
        if shard in self.open or client.is_behind(shard):
            return False
        self.open[shard] = self._take_abandoned(shard) or client.ask(
            shard, request, interruptible=interruptible
        )
        return True

    def _take_abandoned(self, shard: int) -> Call | None:
        """Take an earlier, abandoned call of the same read at this shard, if its
        entries were not given back. Its reply then serves this read."""
        if not self._abandoned or self._identity is None:
            return None
        for key, (call, given_back) in list(self._abandoned.items()):
            is_undone = given_back.failed or given_back.reply == b":1\r\n"
            if is_undone or (call.done and not replies.is_streams(call.reply)):
                del self._abandoned[key]
        found = self._abandoned.pop(self._identity(shard), None)
        return found and found.call

    def collect(self) -> list[Call]:
        """The calls that have been answered since the last time."""
        done = [call for call in self.open.values() if call.done]
        for call in done:
            self.answered[call.shard] = self.open.pop(call.shard)
            self.are_empty = self.are_empty and replies.is_null(call.reply)
        return done

    def wait(
        self, shards: Collection[int], is_too_late: Callable[[int], bool]
    ) -> Steps[None]:
        """Wait for those of the shards that answer in time."""
        while self.open and (
            calls := [
                call
                for shard, call in self.open.items()
                if shard in shards and (call.done or not is_too_late(shard))
            ]
        ):
            yield (*calls, self._client.tick(calls))
            self.collect()

    def abandon(self, call: Call) -> None:
        """Go on without the call, and ask its shard to give back what it claims."""
        client, is_reused = self._client, call.abandoned
        client.interrupt(call)
        if not client.withdraw(call) and self._identity is not None:
            # GIVE_BACK undoes only the shard's last reply. For a call that an earlier
            # read has abandoned, that is another reply by now.
            given_back = Call(call.shard) if is_reused else client.give_back(call.shard)
            self._abandoned[self._identity(call.shard)] = _Abandoned(call, given_back)
