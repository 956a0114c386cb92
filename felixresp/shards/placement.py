"""Which node runs which shard, and what a supervisor does about it next.

These are pure functions of a survey, so nodes need not talk to each other. Safety does
not rest on them: each shard's epoch decides who owns it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from felixresp.shard_map import Process, Shard, ShardMap
from felixresp.shards.homes import rebalance
from felixresp.shards.isolation import isolated_nodes
from felixresp.storage.survey import Homes, Machine, Running, Survey, node_of


def homes_for(survey: Survey) -> Homes:
    """The homes that are to be stored. There are none while a live node lacks a name:
    that node places shards by addresses, and nodes with two different rules would pass
    shards back and forth."""
    names = {node: name for name, node in survey.names.items() if node}
    if survey.unnamed() or not survey.names:
        return {}

    running = {}
    for shard in (*survey.shards, *survey.clones):
        alive = _loaded_on(survey, shard.id)
        nodes = sorted(alive, key=lambda node: (not alive[node], node))
        running[shard.id] = [names[node] for node in nodes if node in names]
    is_alive = {name: node is not None for name, node in survey.names.items()}
    return rebalance(survey.homes, is_alive, running)


def nodes_for(survey: Survey, shard: int) -> list[Machine]:
    """The nodes for the primary and the standby."""
    isolated = isolated_nodes(survey)
    return [node for node in _candidates(survey, shard) if node not in isolated][:2]


def _candidates(survey: Survey, shard: int) -> list[Machine]:
    """The live nodes, in the order in which they are to run the shard. A dead node
    keeps its position in that order, so only its own shards move, and they spread over
    the others."""
    if shard in survey.homes:
        home = survey.homes[shard]
        names = *home, *_rotated(sorted(survey.names.keys() - set(home)), shard)
        return [node for name in names if (node := survey.names.get(name))]

    nodes = sorted(survey.machines)
    if not nodes:
        return []
    round_, first = divmod(shard, len(nodes))
    order = nodes[first], *_rotated(nodes[first + 1 :] + nodes[:first], round_)
    return [node for node in order if survey.machines[node]]


def _rotated[T](items: list[T], steps: int) -> list[T]:
    turn = steps % max(len(items), 1)
    return items[turn:] + items[:turn]


def wanted_here(survey: Survey, here: Machine) -> set[int]:
    """The shards that this node is to run, including those that a split is making."""
    ids = [shard.id for shard in (*survey.shards, *survey.clones)]
    return {id_ for id_ in ids if _runs_on(survey, id_, here)}


def _runs_on(survey: Survey, shard: int, node: Machine) -> bool:
    """Whether the node is to run the shard. An isolated node keeps its standbys: they
    show when it answers again, and are better than none."""
    return node in _candidates(survey, shard)[:2] or node in nodes_for(survey, shard)


def is_spare(survey: Survey, shard: int, here: Machine) -> bool:
    """Whether this node's standby can go: the shard runs on the nodes meant for it."""
    # The shard is not in the map: its split is still running, or was aborted.
    if shard not in survey.running:
        return shard not in wanted_here(survey, here)
    if _runs_on(survey, shard, here):
        return False
    nodes, alive = nodes_for(survey, shard), _loaded_on(survey, shard)
    has_other_primary = any(owns for node, owns in alive.items() if node != here)
    return set(nodes) <= set(alive) and has_other_primary


def next_handover(
    survey: Survey,
    owned: Collection[int],
    here: Machine,
    has_answered: Callable[[int, Machine], bool],
) -> int | None:
    """One of the ``owned`` shards that belongs on another node, which is ready for it.

    None begins until every shard is loaded on both its nodes: a handover leaves a shard
    without a standby for a moment, and a node that is still loading takes over slowly.
    """
    isolated = isolated_nodes(survey)
    if here in isolated:
        # Clients are waiting, so hand over even if other shards are still loading.
        for shard in sorted(owned):
            nodes = nodes_for(survey, shard)
            is_loaded = not _loaded_on(survey, shard).keys().isdisjoint(nodes)
            # If two nodes are not isolated, they have answered each other. A single one
            # must be asked.
            if is_loaded and (len(nodes) > 1 or has_answered(shard, nodes[0])):
                return shard
        return None

    for each in survey.shards:
        if not _loaded_on(survey, each.id).keys() >= set(nodes_for(survey, each.id)):
            return None

    for shard in sorted(owned):
        nodes, alive = nodes_for(survey, shard), _loaded_on(survey, shard)
        # Wait until spare standbys have stopped, so that only the right one can take
        # over.
        is_due = alive.keys() - isolated == {here, *nodes}
        if nodes and nodes[0] != here and is_due and has_answered(shard, nodes[0]):
            return shard
    return None


def has_successor(survey: Survey, shard: int, here: Machine) -> bool:
    """Whether another live node runs the shard, if only to load it."""
    return any(
        node != here and survey.machines.get(node) and not each.silent
        for each in survey.running.get(shard, ())
        for node in [node_of(each.process, shard)]
    )


def gives_way(survey: Survey, shard: int, here: Machine) -> bool:
    """Whether another node's standby is to take over, so that the shard moves only
    once. A standby on a node that is not meant for the shard always gives way: the
    survey may not show yet that another is ready."""
    nodes, alive = nodes_for(survey, shard), _loaded_on(survey, shard)
    ready = [node for node in nodes if alive.get(node) is False]
    return here not in nodes or (bool(ready) and ready[0] != here)


def _loaded_on(survey: Survey, shard: int) -> dict[Machine, bool]:
    """The nodes on which the shard has a live process with its data loaded, and
    whether that owns it."""
    return {
        node_of(each.process, shard): each.owns
        for each in sorted(survey.running.get(shard, ()), key=lambda each: each.owns)
        if each.process.supervised and each.ready and not each.silent
    }


def map_of(survey: Survey, here: Machine) -> ShardMap:
    """The map as clients and routers are to see it."""
    shards = [
        shard._replace(processes=_processes_of(survey, shard))
        for shard in survey.shards
    ]
    second = [shard.id for shard in shards if gives_way(survey, shard.id, here)]
    return ShardMap(shards, *here, survey.clones, second)


def _processes_of(survey: Survey, shard: Shard) -> tuple[Process, ...]:
    """The shard's processes for the map, the one that clients should use first.

    A silent primary is left out in favour of a standby, which holds requests until it
    serves. Otherwise clients would use up their retries before the takeover.
    """
    running: Sequence[Running] = survey.running.get(shard.id, ())
    primary_is_alive = any(each.owns and not each.silent for each in running)
    if not primary_is_alive and not all(each.silent for each in running):
        running = [each for each in running if not each.silent]

    by_address: dict[tuple[str, int], Process] = {}
    for each in sorted(running, key=lambda r: (r.silent, not r.owns, r.process)):
        by_address.setdefault((each.process.host, each.process.port), each.process)

    # If no process runs yet, name the address at which the primary will start.
    starting = [
        Process(f"{shard.id:040}", host, port + shard.id)
        for host, port in nodes_for(survey, shard.id)[:1]
    ]
    return tuple(by_address.values() or starting)
