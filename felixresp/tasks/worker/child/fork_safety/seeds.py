"""numpy's random generators, from which all forks would draw the same numbers."""

from __future__ import annotations

import gc
import sys
from typing import Any

from felixresp.tasks.worker.child.fork_safety.objects import instances_of
from felixresp.tasks.worker.options import log

_GENERATORS = "numpy.random.Generator", "numpy.random.RandomState"
_GENERATORS_MAX = 100  # Each generator slows the search for its holders.
# A seed from the operating system has 128 random bits, so it is hardly ever shorter.
_SHORT_SEED_BITS = 96
# MT19937 has a new key after 624 numbers, so a replay covers 12 million of them.
_REPLAYED_KEYS_MAX = 20_000


class Generators:
    """The generators that exist when this object is created, after the import."""

    def __init__(self) -> None:
        self._unseeded_global = _unseeded_global_generator()

    def reseed_global(self) -> None:
        """Give this fork its own ``numpy.random``, unless the import has seeded it."""
        if self._unseeded_global is not None:
            sys.modules["numpy.random"].seed()

    def warn_of_others(self) -> None:
        """Warn of the other generators whose seed is long.

        They get no new seed, since the application may have chosen a long one.
        """
        shared = tuple(
            one
            for one in instances_of(*_GENERATORS)
            if one is not self._unseeded_global and _has_long_seed(one)
        )[:_GENERATORS_MAX]

        if shared and (holders := _holders_of(shared)):
            log.warning(
                "the import has left a random generator of numpy (%s), from which the"
                " forks of --preload draw the same numbers: create it in an on_start"
                " hook",
                ", ".join(_global_names(shared, holders)) or "in no global variable",
            )


def _unseeded_global_generator() -> Any:
    """Return the generator of ``numpy.random``, if it has numpy's own seed."""
    generator = getattr(sys.modules.get("numpy.random.mtrand"), "_rand", None)
    if generator is None or not _has_long_seed(generator):
        return None

    # Another algorithm is the application's choice, with set_bit_generator().
    bits = generator._bit_generator
    is_own = type(bits).__name__ == "MT19937" and _follows_from_seed(bits)
    return generator if is_own else None


def _follows_from_seed(bits: Any) -> bool:
    """Tell whether the generator's state follows from its original seed.

    The seed is replayed, since ``numpy.random.set_state`` leaves no other trace.
    """
    replay = type(bits)(bits._seed_seq)
    key = bits.state["state"]["key"].tobytes()
    for _ in range(_REPLAYED_KEYS_MAX):
        replayed_key = replay.state["state"]["key"]
        if replayed_key.tobytes() == key:
            return True
        replay.random_raw(len(replayed_key))
    return False


def _holders_of(generators: tuple[Any, ...]) -> list[Any]:
    """Return the objects that hold the generators, except libraries' default arguments.

    scikit-learn has such defaults, which no application can move into a start hook.
    The defaults of a compiled function have no holder that Python knows.
    """
    # The generators must come as a tuple. get_referrers would copy a list into a new
    # tuple, which Python reports as one more holder.
    ignored = {id(generators)}
    for function in instances_of("types.FunctionType"):
        if "-packages/" in function.__code__.co_filename:
            ignored |= {id(function.__defaults__), id(function.__kwdefaults__)}

    return [one for one in gc.get_referrers(*generators) if id(one) not in ignored]


def _has_long_seed(generator: Any) -> bool:
    """Tell whether the seed is long enough to have come from the operating system.

    After ``numpy.random.seed``, a generator has no seed sequence at all.
    """
    sequence = getattr(generator._bit_generator, "_seed_seq", None)
    seed = getattr(sequence, "entropy", None)
    return isinstance(seed, int) and seed.bit_length() > _SHORT_SEED_BITS


def _global_names(objects: tuple[Any, ...], holders: list[Any]) -> list[str]:
    """Return ``module.name`` for each global variable that holds one of the objects."""
    ids = set(map(id, objects))
    return sorted(
        f"{variables['__name__']}.{name}"
        for variables in holders
        if type(variables) is dict and "__spec__" in variables
        for name, value in variables.items()
        if id(value) in ids
    )
