"""The model's deletions that depend on the groups' references."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence

from tests.simulation.model import settles as model_settles
from tests.simulation.model.settles import Mark
from tests.simulation.model.state import Group, Model

ABSENT, DELETED, KEPT = -1, 1, 2


def is_needed(model: Model, id_: int) -> bool:
    """Whether a group has yet to finish it, or lists it as dead."""
    return any(_needs(group, id_) for group in model.groups.values())


def delete(model: Model, ids: Iterable[int], policy: bytes) -> list[int]:
    return [_delete_one(model, id_, policy) for id_ in ids]


def ack_and_delete(
    model: Model, group: Group, marks: Sequence[Mark], policy: bytes, now_ms: int
) -> list[int]:
    fates = []
    for id_ in model_settles.standing(group, marks, now_ms):
        if not model_settles.ack(group, [(id_, 0)], now_ms):
            fates.append(ABSENT)
        elif _delete_one(model, id_, policy) == KEPT:
            fates.append(KEPT)
        else:
            fates.append(DELETED)
    return fates


def trimmed(
    model: Model, length_max: int | None, min_id: int, policy: bytes
) -> list[int]:
    """What exact trimming removes."""
    ids = sorted(model.entries)
    surplus = len(ids) if length_max is None else max(len(ids) - length_max, 0)
    if policy == b"ACKED":
        ids = [id_ for id_ in ids if not is_needed(model, id_)]
    if length_max is None:
        ids = [id_ for id_ in ids if id_ < min_id]
    return [id_ for id_ in ids[:surplus] if policy or not _is_spared(model, id_)]


def trimmed_while_waiting(model: Model, length_max: int, held_max: int) -> list[int]:
    """The most that ``MAXLEN ~`` removes if it waits for groups in mode lease."""
    beyond_bound = trimmed(model, length_max + held_max, 0, b"")
    oldest = min(unfinished(model), default=math.inf)
    surplus = trimmed(model, length_max, 0, b"")
    return [id_ for id_ in surplus if id_ < oldest or id_ in beyond_bound]


def unfinished(model: Model) -> list[int]:
    """The jobs that a group in mode lease has yet to finish. A dead letter is kept
    anyway, also once it is redriven."""
    groups = [group for group in model.groups.values() if group.leases]
    return [
        id_
        for id_ in model.entries
        if not _is_spared(model, id_) and any(_needs(one, id_) for one in groups)
    ]


def _is_spared(model: Model, id_: int) -> bool:
    return any(id_ in g.dead or id_ in g.redriven for g in model.groups.values())


def _needs(group: Group, id_: int) -> bool:
    if id_ in group.pending or id_ in group.dead:
        return True
    return id_ > group.head and not (group.leases and id_ in group.finished_above_head)


def _delete_one(model: Model, id_: int, policy: bytes) -> int:
    if policy == b"ACKED" and is_needed(model, id_):
        return KEPT
    there = model.entries.pop(id_, None) is not None
    if policy == b"DELREF":
        for group in model.groups.values():
            _forget(group, id_)
    return DELETED if there else ABSENT


def _forget(group: Group, id_: int) -> None:
    if id_ in group.pending:
        group.skip(id_)
    elif id_ in group.dead:
        model_settles.discard(group, [id_])
