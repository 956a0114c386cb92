"""The command of each framework's program."""

from __future__ import annotations

from pathlib import Path

from conformance.frameworks import installing

PROGRAMS = Path(__file__).with_name("programs")
PACKAGES = installing.ON_OTHER_TYPES


def install(name: str, home: Path, prefix: str = "with") -> list[str]:
    """Return the program's command. An installation that is in `home` is used."""
    (program,) = PROGRAMS.glob(f"{prefix}_{name}.*")
    return [*installing.install(name, home), str(program)]
