"""All clients of a run, and the seeded choice of who comes and who leaves."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from random import Random
from threading import Event

from tests.crash.churn.client import Client
from tests.crash.churn.roles import PRODUCING, WAITING, Role
from tests.support.waiting import until

_VISITORS_MAX = 12
_STEP_S = 0.04
# The kernel queues a stalled server's connections, but only so many.
_STEPS_MAX = 400


class Crowd:
    """Residents stay until they are told to leave. Visitors come and go at random."""

    def __init__(self, ports: Sequence[int], seed: int) -> None:
        self.everyone: list[Client] = []  # Also those that are gone.
        self._ports = ports
        self._dice = Random(seed)
        self._numbers = count()
        self._residents: list[Client] = []
        self._visitors: list[Client] = []
        self._steps = 0

    @property
    def live(self) -> list[Client]:
        return [c for c in self._residents + self._visitors if c.connected]

    def add(self, role: Role, port: int = 0) -> Client:
        self._residents.append(self._connect(role, self._dice, port))
        return self._residents[-1]

    def add_each_role(self) -> None:
        for role in WAITING:
            self.add(role)

    def add_missing_roles(self) -> None:
        present = {client.role for client in self.live}
        for role in WAITING:
            if role not in present:
                self.add(role)

    def leave(self) -> None:
        for clients in (self._residents, self._visitors):
            while clients:
                _remove_one(clients, self._dice)

    @contextmanager
    def churning(self, seed: float) -> Iterator[None]:
        """Visitors come and go during the block."""
        stop, self._steps = Event(), 0
        with ThreadPoolExecutor(1) as pool:
            churn = pool.submit(self._churn, Random(seed), stop)
            try:
                yield
            finally:
                stop.set()
                churn.result()

    def wait_steps(self, steps: int) -> None:
        """Until so many more visitors have come or gone."""
        goal = min(self._steps + steps, _STEPS_MAX)
        until(lambda: self._steps >= goal)

    def _churn(self, dice: Random, stop: Event) -> None:
        while self._steps < _STEPS_MAX and not stop.wait(_STEP_S):
            if dice.randrange(_VISITORS_MAX) < len(self._visitors):
                _remove_one(self._visitors, dice)
            else:
                role = dice.choice(WAITING + PRODUCING)
                self._visitors.append(self._connect(role, dice))
            self._steps += 1

    def _connect(self, role: Role, dice: Random, port: int = 0) -> Client:
        name = f"{role.name}-{next(self._numbers)}"
        port = port or dice.choice(self._ports)
        client = Client(name, role, port, resp=dice.choice((2, 3)))
        self.everyone.append(client)
        return client


def _remove_one(clients: list[Client], dice: Random) -> None:
    clients.pop(dice.randrange(len(clients))).leave(reset=dice.random() < 0.5)
