"""Translate modules to C with mypyc: `generate.py LISTING MODULE...`.

LISTING gets the libraries to build as JSON, and its folder the C. This is a process of
its own, so that mypy's 500 MB are free again before the C compiler starts.
"""

from __future__ import annotations

import gc
import json
import os
import sys
from pathlib import Path

from mypyc.build import mypycify

_MYPY_OPTIONS = [
    # Reporting type errors is the job of the type check, not of the build.
    "--config-file=",
    "--ignore-missing-imports",
    # The C must not depend on what else is installed, or on an earlier run.
    "--no-site-packages",
    f"--cache-dir={os.devnull}",
]


def generate(listing: Path, modules: list[str]) -> None:
    extensions = mypycify(
        [*_MYPY_OPTIONS, *modules],
        # Without a profile, -O2 takes half as long again and the server is no faster.
        opt_level="1",
        debug_level="0",
        group_name="felixresp",
        multi_file=True,
        target_dir=str(listing.parent),
    )
    libraries = []
    for each in extensions:
        includes = [f"-I{folder}" for folder in each.include_dirs]
        flags = includes + each.extra_compile_args
        libraries.append({"name": each.name, "sources": each.sources, "flags": flags})
    listing.write_text(json.dumps(libraries))


if __name__ == "__main__":
    generate(Path(sys.argv[1]), sys.argv[2:])
    gc.freeze()  # Otherwise collecting mypy's objects takes seconds at exit.
