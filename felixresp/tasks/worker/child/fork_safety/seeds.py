"""numpy's random generators, from which all forks would draw the same numbers."""

from __future__ import annotations

import gc
import sys
from typing import Any

from felixresp.tasks.worker.child.fork_safety.objects import instances_of
from felixresp.tasks.worker.options import log

# A seed from the operating system has 128 random bits, so it is hardly ever shorter.
_SHORT_SEED_BITS = 96
_REPLAYED_KEYS_MAX = 20_000  # MT19937 makes a new key for every 624 numbers.


class Generators:
    """Create this after the import."""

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
        found = instances_of("numpy.random.Generator", "numpy.random.RandomState")
        others = [one for one in found if one is not self._unseeded_global]
        if shared := _without_library_defaults(list(filter(_has_long_seed, others))):
            log.warning(
                "the import has left a random generator of numpy (%s), from which the"
                " forks of --preload draw the same numbers: create it in an on_start"
                " hook",
                ", ".join(_global_names(shared)) or "in no global variable",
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
    """Replay the seed, since ``numpy.random.set_state`` leaves no other trace."""
    replay = type(bits)(bits._seed_seq)
    key = bits.state["state"]["key"].tobytes()
    for _ in range(_REPLAYED_KEYS_MAX):
        replayed_key = replay.state["state"]["key"]
        if replayed_key.tobytes() == key:
            return True
        replay.random_raw(len(replayed_key))
    return False


def _without_library_defaults(generators: list[Any]) -> list[Any]:
    """Leave out the default arguments of libraries, such as scikit-learn's.

    The application cannot move those into a start hook.
    """
    functions = instances_of("types.FunctionType") if generators else []
    defaults = {
        id(value)
        for one in functions
        if "-packages/" in one.__code__.co_filename
        for value in (*(one.__defaults__ or ()), *(one.__kwdefaults__ or {}).values())
    }
    return [one for one in generators if id(one) not in defaults]


def _has_long_seed(generator: Any) -> bool:
    """After ``numpy.random.seed``, a generator has no seed sequence at all."""
    sequence = getattr(generator._bit_generator, "_seed_seq", None)
    seed = getattr(sequence, "entropy", None)
    return isinstance(seed, int) and seed.bit_length() > _SHORT_SEED_BITS


def _global_names(objects: list[Any]) -> list[str]:
    """Return ``module.name`` for each global variable that holds one of the objects."""
    ids = set(map(id, objects))
    holders = [one for one in gc.get_referrers(*objects) if type(one) is dict]
    return sorted(
        f"{variables['__name__']}.{name}"
        for variables in holders
        if "__spec__" in variables
        for name, value in variables.items()
        if id(value) in ids
    )
