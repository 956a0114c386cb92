"""On a slow disk, a commit waits for the clients that the last one answered."""

from __future__ import annotations

import pytest

from felixresp.server.group_commit import CommitDelay

CLIENTS = [object() for _ in range(40)]
SLOW_S, FAST_S = 0.004, 0.0002


def after(commit_s: float) -> CommitDelay:
    """The disk is known, and the last commit has answered every client."""
    gather = CommitDelay()
    for _ in range(50):
        gather.committed(commit_s, waited=False)
    gather.answered(CLIENTS)
    return gather


def come(gather: CommitDelay, clients: list[object]) -> None:
    for client in clients:
        gather.came(client)


def test_a_fast_disk_is_not_waited_for() -> None:
    assert after(FAST_S).wait_s() == 0


def test_a_commit_waits_until_nearly_all_are_back() -> None:
    gather = after(SLOW_S)
    come(gather, CLIENTS[:3])

    assert 0 < gather.wait_s() < SLOW_S / 2
    come(gather, CLIENTS[3:35])
    assert not gather.enough
    come(gather, CLIENTS[35:37])
    assert gather.enough


def test_nobody_waits_for_clients_that_were_there_already() -> None:
    gather = after(SLOW_S)
    come(gather, CLIENTS)

    assert gather.wait_s() == 0


def test_after_a_stall_the_disk_is_what_it_was() -> None:
    gather = after(FAST_S)

    gather.committed(10.0, waited=False)
    gather.answered(CLIENTS)

    assert gather.wait_s() < SLOW_S / 2


@pytest.mark.parametrize(("more", "waits_again"), [(1, False), (9, True)])
def test_a_wait_that_did_not_pay_is_not_tried_again_soon(
    more: int, waits_again: bool
) -> None:
    gather = after(SLOW_S)
    come(gather, CLIENTS[:10])
    gather.wait_s()
    come(gather, CLIENTS[10 : 10 + more])

    gather.committed(SLOW_S, waited=True)
    gather.answered(CLIENTS)

    assert (gather.wait_s() > 0) == waits_again
    for _ in range(20):
        gather.committed(SLOW_S, waited=False)
    gather.answered(CLIENTS)
    assert gather.wait_s() > 0
