"""The nodes to leave out of the placement, so that all others reach each other."""

from __future__ import annotations

from collections import Counter

from felixresp.storage.survey import Machine, Survey


def isolated_nodes(survey: Survey) -> set[Machine]:
    """Leave out the node with the most failed connections, until the rest reach each
    other. A fault that all nodes share isolates none."""
    isolated: set[Machine] = set()
    if not survey.unreachable:
        return isolated

    nodes = {node for node, is_alive in survey.machines.items() if is_alive}
    owners = survey.owners()
    while pairs := [pair for pair in survey.unreachable if nodes.issuperset(pair)]:
        involved = Counter(node for pair in pairs for node in pair)
        unreached = Counter(peer for _, peer in pairs)
        # Blame the node that is in the most failing pairs. In a tie, blame the one that
        # is most often unreachable, and then one without a primary.
        blame = {n: (involved[n], unreached[n], n not in owners) for n in nodes}
        if len(set(blame.values())) == 1:
            break
        _, worst = max((score, node) for node, score in blame.items())
        isolated.add(worst)
        nodes.remove(worst)
    return isolated
