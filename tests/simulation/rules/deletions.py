"""Rules: XDELEX, XACKDEL, and trimming with KEEPREF, DELREF and ACKED."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import cast

from hypothesis import strategies as st
from hypothesis.stateful import precondition, rule

from felixresp.commands.context import Client, Context, Server, StoreSpace
from felixresp.commands.streams.entries import Trimming
from felixresp.commands.users.user import User
from felixresp.engine.errors import NotResident
from felixresp.engine.groups import references
from felixresp.engine.streams.trimming import Trim
from tests.simulation.machine import EngineAndModel
from tests.simulation.model import deletions as model_deletions
from tests.simulation.model.settles import Mark
from tests.simulation.promises import Promise, require, same
from tests.simulation.rules.polls import GROUP_NAMES
from tests.simulation.rules.settles import HOW, SettleRules
from tests.simulation.rules.streams import ID_LISTS

POLICIES = st.sampled_from([b"KEEPREF", b"DELREF", b"DELREF", b"ACKED", b"ACKED"])


class DeletionRules(SettleRules):
    @rule(ids=ID_LISTS, policy=POLICIES)
    def xdelex(self, ids: list[int], policy: bytes) -> None:
        needed = self._needed()

        fates = self.run(lambda: references.delete(self.stream, ids, policy))

        wanted = model_deletions.delete(self.model, ids, policy)
        self._check(policy, needed, ids)
        same(Promise.SAME_REPLY, list(fates), wanted)

    @rule(name=GROUP_NAMES, ids=ID_LISTS, policy=POLICIES)
    def xackdel(self, name: bytes, ids: list[int], policy: bytes) -> None:
        self._ack_and_delete(name, [(id_, 0) for id_ in ids], policy)

    @precondition(lambda self: any(g.pending for g in self.model.groups.values()))
    @rule(data=st.data(), how=HOW, policy=POLICIES)
    def xackdel_pending(self, data: st.DataObject, how: str, policy: bytes) -> None:
        self._ack_and_delete(*self._pending_marks(data, how), policy)

    @precondition(lambda self: any(g.dead for g in self.model.groups.values()))
    @rule(policy=POLICIES, acked=st.booleans())
    def delete_dead(self, policy: bytes, acked: bool) -> None:
        name, ids = next((n, [*g.dead]) for n, g in self.model.groups.items() if g.dead)
        if acked:
            self.xackdel(name, ids, policy)
        else:
            self.xdelex(ids, policy)

    @rule(
        length=st.one_of(st.none(), st.integers(0, 15)),
        back=st.integers(0, 15),
        whole=st.booleans(),
        limit=st.integers(0, 5),
        policy=POLICIES,
    )
    def trim_by_policy(
        self, length: int | None, back: int, whole: bool, limit: int, policy: bytes
    ) -> None:
        min_id = max(self.model.last_id - (back << 64), 0)
        wanted = model_deletions.trimmed(self.model, length, min_id, policy)
        needed = self._needed()
        trimming = Trimming(Trim(length, min_id, whole, limit), policy)

        gone = self.run(lambda: trimming.apply_xtrim(self._context(), self.stream))

        most = min(len(wanted), limit) if whole and limit else len(wanted)
        # how many are in nodes that may go depends on the nodes, which it has not
        may_stop = whole or (policy == b"ACKED" and length is not None)
        same(Promise.SAME_STREAM, gone, min(gone, most) if may_stop else most)
        model_deletions.delete(self.model, wanted[:gone], policy)
        self._check(policy, needed, wanted[:gone])

    @precondition(lambda self: any(g.pending for g in self.model.groups.values()))
    @rule(data=st.data(), how=HOW, length=st.integers(0, 9), whole=st.booleans())
    def trim_again(
        self, data: st.DataObject, how: str, length: int, whole: bool
    ) -> None:
        """What is finished between two trims is found by the second one."""
        self.trim_by_policy(length, 0, whole, 0, b"ACKED")
        self.note()  # what comes now is another command
        self._ack(*self._pending_marks(data, how))
        self.trim_by_policy(length, 0, whole, 0, b"ACKED")

    @precondition(
        lambda self: (
            any(g.dead or g.redriven for g in self.model.groups.values())
            or self.stream.spared_until
        )
    )
    @rule(length=st.one_of(st.none(), st.integers(0, 9)), back=st.integers(0, 9))
    def trim_without_policy(self, length: int | None, back: int) -> None:
        self.trim_by_policy(length, back, False, 0, b"")

    @rule(length=st.integers(0, 9), whole=st.booleans())
    def trim_of_xadd(self, length: int, whole: bool) -> None:
        """It removes only what XTRIM would, and may leave some of that for later."""
        wanted = model_deletions.trimmed(self.model, length, 0, b"")
        passed_id = self.stream.spared_until
        trimming = Trimming(Trim(length, 0, whole, 0), b"")

        self.run(lambda: trimming.apply_xadd(self._context(), self.stream))

        left = self.run(lambda: references.present(self.stream, [*self.model.entries]))
        gone = self.model.entries.keys() - set(left)
        require(Promise.NEEDED_KEPT, gone <= set(wanted), gone)
        due = set() if whole else {id_ for id_ in wanted if id_ > passed_id}
        require(Promise.SAME_STREAM, due <= gone, due - gone)
        self.model.delete(gone)

    @rule(length=st.integers(1, 6), held_max=st.integers(1, 12), is_xadd=st.booleans())
    def trim_that_waits(self, length: int, held_max: int, is_xadd: bool) -> None:
        """``MAXLEN ~`` with a large threshold, here with small numbers."""
        wanted = model_deletions.trimmed_while_waiting(self.model, length, held_max)
        trimming = Trimming(Trim(length, 0, True, 0, held_max), b"")
        apply = trimming.apply_xadd if is_xadd else trimming.apply_xtrim

        self.run(lambda: apply(self._context(), self.stream))

        left = self.run(lambda: references.present(self.stream, [*self.model.entries]))
        gone = self.model.entries.keys() - set(left)
        require(Promise.NEEDED_KEPT, gone <= set(wanted), gone)
        self.model.delete(gone)

        # Beyond the bound, only a part of a stream node may stay.
        if not is_xadd:
            beyond = model_deletions.trimmed(self.model, length + held_max, 0, b"")
            node_max = max((node.count for node in self.stream.nodes), default=0)
            require(Promise.SAME_STREAM, len(beyond) <= node_max, beyond)

    def _ack_and_delete(
        self, name: bytes, marks: Sequence[Mark], policy: bytes
    ) -> None:
        def verb() -> Sequence[int]:
            ids = self._standing(name, marks)
            return references.ack_and_delete(self.group(name), ids, policy)

        fates = list(self.run(verb))

        group = self.model.groups[name]
        wanted = model_deletions.ack_and_delete(
            self.model, group, marks, policy, self.now
        )
        self._settled(name, marks, fates, wanted)
        self._check(policy, self._needed(), ())

    def _needed(self) -> set[int]:
        """Entries that a group needs."""
        needed = model_deletions.is_needed
        return {id_ for id_ in self.model.entries if needed(self.model, id_)}

    def _check(self, policy: bytes, needed: set[int], deleted: Iterable[int]) -> None:
        """``needed`` before; ``deleted`` are those that the policy was applied to."""
        if policy == b"ACKED":
            there = self.run(lambda: references.present(self.stream, sorted(needed)))
            require(Promise.NEEDED_KEPT, needed == set(there), needed - set(there))
        elif policy == b"DELREF":
            for group in self.stream.groups.values():
                known = group.pending.keys() | group.dead_letters.listed.keys()
                left = known.intersection(deleted)
                require(Promise.REFERENCES_GONE, not left, left)

    def _context(self) -> Context:
        """As a command has it: nodes come back when it asks for them."""
        server = cast(Server, _Loader(self))
        client = Client(1, User(b"default"), now_ms=0)
        return Context(self.keyspace, self.settings, server, client, StoreSpace())


class _Loader:
    def __init__(self, machine: EngineAndModel) -> None:
        self._machine = machine

    def load(self, missing: NotResident) -> None:
        for node in missing.nodes:
            self._machine.load(node)
