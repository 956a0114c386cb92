"""A node's answer to ``felixresp ping --live`` and ``--ready``.

Once a node has been ready, the standbys that it starts in place of a failed node do not
count. Otherwise one node's failure would take all the others out of service while they
load.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

from felixresp.server.probe_socket import Reply
from felixresp.shards.supervised import Role, Supervised
from felixresp.storage.survey import Machine

_POLL_S: Final = 0.02
_PROBES_MAX: Final = 16  # Beyond this many open probes, the oldest is cancelled.


class Readiness:
    """Asks the children, and answers probes. ``needed`` returns the processes that
    belong on this node, and ``unreached`` the other nodes that have yet to answer it.
    """

    def __init__(
        self,
        children: Mapping[Role, Supervised],
        needed: Callable[[], Sequence[Role]],
        unreached: Callable[[], Sequence[Machine]],
    ) -> None:
        self._children = children
        self._needed = needed
        self._unreached = unreached
        # The children that count for readiness. None means all, until the node has been
        # ready once. Afterwards only those count that have crashed.
        self._counted: set[Role] | None = None
        self._probes: list[asyncio.Task[None]] = []

    def note_crash(self, role: Role) -> None:
        if self._counted is not None:
            self._counted.add(role)

    def update(self) -> None:
        """Ask the children that the node waits for."""
        if not self._reasons():
            self._counted = set()
        for role in self._awaited():
            if role in self._children:
                self._children[role].ask()

    def _awaited(self) -> list[Role]:
        return [
            role
            for role in self._needed()
            if (self._counted is None or role in self._counted)
            and (role not in self._children or self._children[role].unready)
        ]

    def answer(self, reply: Reply, wait: Reply, unready: str) -> None:
        """Reply when all children have shown that they are alive."""
        self._probes = [probe for probe in self._probes if not probe.done()]
        if len(self._probes) >= _PROBES_MAX:
            self._probes[0].cancel()
        self._probes.append(asyncio.create_task(self._answer(reply, wait, unready)))

    async def _answer(self, reply: Reply, wait: Reply, unready: str) -> None:
        silent: Collection[Supervised] = list(self._children.values())
        answers = {child: child.answers for child in silent}
        reported = ""
        for child in silent:
            child.ask()
        while silent := [c for c in silent if c.can_answer and c.answers == answers[c]]:
            if reported != (names := ", ".join(child.name for child in silent)):
                wait(reported := names)
            await asyncio.sleep(_POLL_S)
        reply(unready or "; ".join(self._reasons()))

    def _reasons(self) -> list[str]:
        reasons = [self._reason(role) for role in self._awaited()]
        if self._counted is None:
            reasons += [
                f"the node at {at} has not answered" for at in self._unreached()
            ]
        return reasons

    def _reason(self, role: Role) -> str:
        child = self._children.get(role)
        return f"{role[0]} {role[1]}: {child.unready if child else 'it is not running'}"
