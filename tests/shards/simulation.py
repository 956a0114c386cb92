"""Nodes that follow the real placement, without processes, in a seeded order.

``python -m tests.shards.simulation`` prints how often shards change owners.
"""

from __future__ import annotations

import random
from collections import Counter

from felixresp.shard_map import Process, even_shards
from felixresp.shards import placement
from felixresp.storage.survey import Machine, Running, Survey

_ROUNDS_MAX = 500


class Cluster:
    """Nodes are known by a label, which is their name if they are ``named``. The
    standbys of a node without a name never give way."""

    def __init__(self, seed, labels, shards=8, *, named=True):
        self.chance = random.Random(seed)
        self.shards = even_shards(shards)
        self.nodes = {}  # By label: the address of each live one.
        self.machines, self.names, self.homes = {}, {}, {}
        self.loaded = {id_: {} for id_ in range(shards)}  # By node: whether it has.
        self.owners = {}
        self.unreachable = []
        self.moves = self.loads = 0
        self.unserved = 0  # Stops of a primary whose shard had no loaded standby.
        for label in labels:
            self.start(label, named=named)
            self.run(rounds=self.chance.randrange(4))
        self.settle()
        self.moves = self.loads = 0

    def survey(self):
        running = {
            id_: [
                Running(
                    Process(node.host, node.host, node.port + id_),
                    owns=self.owners.get(id_) == node,
                    silent=False,
                    ready=ready,
                )
                for node, ready in nodes.items()
            ]
            for id_, nodes in self.loaded.items()
        }
        fields = self.shards, running, dict(self.machines), (), ()
        return Survey(*fields, dict(self.names), self.homes, self.unreachable)

    def start(self, label, address=None, *, named=True):
        """Returns when the node is ready."""
        while address is None or address in self.nodes.values():
            address = Machine(f"10.0.0.{self.chance.randrange(2, 255)}", 7000)
        self.nodes[label], self.machines[address] = address, True
        if named:
            self.names[label] = address
        self._step(address)
        self.run(lambda: self._is_ready(address))

    def stop(self, label):
        address = self.nodes.pop(label)
        self.machines[address] = False
        if label in self.names:
            self.names[label] = None
        for id_ in self.loaded:
            self._end(id_, address)
        self.run(rounds=self.chance.randrange(8))
        return address

    def update(self, *, new_addresses, named=True):
        """As a StatefulSet does: the next node stops once the last one is ready."""
        for label in sorted(self.nodes, reverse=True):
            address = self.stop(label)
            self.start(label, None if new_addresses else address, named=named)
            self.run(rounds=self.chance.randrange(8))
        self.settle()

    def settle(self):
        """Also lets a minute pass, in which dead nodes lose their seats."""
        self.run(self._is_settled)
        for seats in (self.machines, self.names):
            for seat in [seat for seat, alive in seats.items() if not alive]:
                del seats[seat]
                self.run(self._is_settled)

    def roles(self):
        """By label: the number of primaries, and that of standbys."""
        primaries = Counter(self.owners.values())
        both = Counter(node for nodes in self.loaded.values() for node in nodes)
        return (
            {label: primaries[node] for label, node in self.nodes.items()},
            {label: both[node] - primaries[node] for label, node in self.nodes.items()},
        )

    def owner_labels(self):
        labels = {node: label for label, node in self.nodes.items()}
        return {id_: labels[node] for id_, node in self.owners.items()}

    def run(self, done=lambda: False, rounds=None):
        for _ in range(_ROUNDS_MAX if rounds is None else rounds):
            if done():
                return
            for node in self.chance.sample(
                sorted(self.nodes.values()), len(self.nodes)
            ):
                self._step(node)
        assert rounds is not None, "the placement does not settle"

    def _is_ready(self, node):
        wanted = placement.wanted_here(self.survey(), node)
        return all(self.loaded[id_].get(node) for id_ in wanted)

    def _is_settled(self):
        survey = self.survey()
        return survey.homes == placement.homes_for(survey) and all(
            self.loaded[id_] == dict.fromkeys(nodes, True)
            and self.owners.get(id_) == nodes[0]
            for id_ in self.loaded
            for nodes in [placement.nodes_for(survey, id_)]
        )

    def _step(self, here):
        """What a supervisor does after a survey, and its shards meanwhile."""
        self.homes = placement.homes_for(self.survey())
        survey = self.survey()
        mine = [id_ for id_, nodes in self.loaded.items() if here in nodes]
        owned = [id_ for id_ in mine if self.owners.get(id_) == here]
        for id_ in mine:
            if id_ not in owned and placement.is_spare(survey, id_, here):
                self._end(id_, here)
            elif self.chance.random() < 0.5:
                self.loaded[id_][here] = True
                if id_ not in self.owners:
                    self._elect(id_)
        leaving = placement.next_handover(survey, owned, here, lambda *_: True)
        if leaving is not None:
            self._end(leaving, here)
        for id_ in placement.wanted_here(survey, here).difference(mine):
            self.loaded[id_][here] = False
            self.loads += 1

    def _end(self, id_, node):
        self.loaded[id_].pop(node, None)
        if self.owners.get(id_) == node:
            del self.owners[id_]
            self.unserved += not any(self.loaded[id_].values())
            self._elect(id_)

    def _elect(self, id_):
        survey = self.survey()
        ready = [node for node, loaded in self.loaded[id_].items() if loaded]
        first = [
            node
            for node in ready
            if node not in self.names.values()
            or not placement.gives_way(survey, id_, node)
        ]
        if ready:
            self.owners[id_] = self.chance.choice(first or ready)
            self.moves += 1


def rolling_update(seed, *, named):
    cluster = Cluster(seed, "bdf", named=named)
    cluster.update(new_addresses=True, named=named)
    return cluster


def fourth_node(seed, *, named):
    cluster = Cluster(seed, "bdf", named=named)
    cluster.start("aceg"[seed % 4], named=named)
    cluster.settle()
    return cluster


def removed_node(seed, *, named):
    cluster = Cluster(seed, "bdfh", named=named)
    cluster.stop("bdfh"[seed % 4])
    cluster.settle()
    return cluster


if __name__ == "__main__":
    for change in (rolling_update, fourth_node, removed_node):
        for with_names in (False, True):
            runs = [change(seed, named=with_names) for seed in range(200)]
            moves, loads = [run.moves for run in runs], [run.loads for run in runs]
            print(
                f"{change.__name__:15} {'names' if with_names else 'addresses':10}"
                f" {min(moves)} to {max(moves)} changes of owner,"
                f" {min(loads)} to {max(loads)} loads,"
                f" {sum(run.unserved for run in runs)} stops without a loaded standby"
            )
