"""numpy's random generators, from which all forks would draw the same numbers."""

from __future__ import annotations

import gc
import sys
from typing import Any

from felixresp.tasks.worker.child.fork_safety.objects import instances_of
from felixresp.tasks.worker.options import log

# A seed from the operating system has 128 random bits, so it is hardly ever shorter.
_SHORT_SEED_BITS = 96


def reseed_global_generator() -> None:
    """Give this fork its own ``numpy.random``, unless the import has chosen a seed."""
    if _unseeded_global_generator() is not None:
        sys.modules["numpy.random"].seed()


def warn_of_generators() -> None:
    """Warn of the other generators whose seed is long.

    They get no new seed, since the application may have chosen a long one.
    """
    reseeded = _unseeded_global_generator()
    generators = instances_of("numpy.random.Generator", "numpy.random.RandomState")
    shared = [one for one in generators if one is not reseeded and _has_long_seed(one)]
    if shared:
        log.warning(
            "the import has left a random generator of numpy (%s), from which the forks"
            " of --preload draw the same numbers: create it in an on_start hook",
            ", ".join(_global_names(shared)) or "in no global variable",
        )


def _unseeded_global_generator() -> Any:
    """Return the generator of ``numpy.random``, if it has numpy's own seed."""
    generator = getattr(sys.modules.get("numpy.random.mtrand"), "_rand", None)
    if generator is None or not _has_long_seed(generator):
        return None

    # Another algorithm is the application's choice, with set_bit_generator().
    return generator if type(generator._bit_generator).__name__ == "MT19937" else None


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
