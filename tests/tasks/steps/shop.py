"""Steps that fail as often as a test wants."""

from collections import Counter

from felixresp.tasks import current_job


class Declined(Exception): ...


class Shop:
    """Each step has its name as its effect, once its ``failures`` are used up."""

    def __init__(self):
        self.effects, self.failures, self.error = [], Counter(charge=1), Declined

    def effect(self, name: str) -> None:
        if self.failures[name] > 0:
            self.failures[name] -= 1
            raise self.error
        self.effects.append(name)

    def do(self, name):
        current_job().step(name, self.effect, name)

    async def ado(self, name):
        await current_job().astep(name, self.effect, name)
