"""Give each shard its home: the names of the nodes for its primary and its standby.

The homes are stored. When nodes or shards come or go, only those change that must, so
that no node has two primaries, or two standbys, more than another.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from felixresp.storage.survey import Homes

_Nodes = Mapping[int, Sequence[str]]  # Node names for each shard, the best first.


def rebalance(homes: Homes, names: Mapping[str, bool], running: _Nodes) -> Homes:
    """Return the new homes. ``names`` says whether each node is alive. ``running`` has
    all shards, each with the nodes that have its data loaded, the primary's first."""
    old = {id_: homes.get(id_, ()) for id_ in running}

    choices = {
        id_: [name for name in (*home[:1], *running[id_], *home) if name in names]
        for id_, home in old.items()
    }
    partners = {id_: home[1] for id_, home in old.items() if len(home) > 1}
    primaries = _spread(old, choices, names, partners, apart=False)
    if len(names) == 1:
        return {id_: (name,) for id_, name in primaries.items()}

    choices = {
        id_: [
            name
            for name in (*home[::-1], *running[id_])
            if name in names and name != primaries[id_]
        ]
        for id_, home in old.items()
    }
    standbys = _spread(old, choices, names, primaries, apart=True)
    return {id_: (primaries[id_], standbys[id_]) for id_ in running}


def _spread(
    old: Homes,
    choices: _Nodes,
    names: Mapping[str, bool],
    partners: Mapping[int, str],
    *,
    apart: bool,
) -> dict[int, str]:
    """Choose a node for each shard: its first choice, unless that has too many.

    ``partners`` has the other node of each shard's home. With ``apart``, which is for
    standbys, that node is ruled out.
    """
    placed = {id_: nodes[0] for id_, nodes in choices.items() if nodes}
    # A node's processes in the other role count too, as they take as much memory.
    others = Counter(partners.values())

    def cost(move: tuple[int, str]) -> tuple[object, ...]:
        id_, target = move
        source, partner = placed.get(id_, ""), partners.get(id_)
        # With many shards on one pair of nodes, a failure gives one node all the work.
        crowding = pairs[target, partner] - pairs[source, partner]
        return (
            counts[target],
            # Prefer to move a shard that is away from its old home anyway.
            source in old[id_][apart : apart + 1],
            -counts[source],
            # Prefer a dead node's shards, which run elsewhere already.
            names.get(source),
            # Avoid a node that would have to load the data.
            target not in choices[id_],
            others[target] - others[source],
            crowding,
            move,
        )

    while True:
        counts = Counter(placed.values())
        pairs = Counter((name, partners.get(id_)) for id_, name in placed.items())

        if unplaced := choices.keys() - placed.keys():
            moves = [(min(unplaced), name) for name in names]
        else:
            moves = [
                (id_, name)
                for id_, source in placed.items()
                for name in names
                if counts[name] + 1 < counts[source]
            ]
        moves = [(i, name) for i, name in moves if not apart or name != partners[i]]
        if not moves:
            return placed

        id_, name = min(moves, key=cost)
        placed[id_] = name
