"""``python -m conformance.frameworks``: job frameworks run unchanged.

Each folder of programs/ has a producer and workers for the server at REDIS_URL. Its
main program succeeds if each job ran once, which it counts outside the server.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from typing import NamedTuple

from .. import servers
from .installing import ON_OTHER_TYPES, ON_STREAMS, PACKAGES, install

_PROGRAMS = Path(__file__).with_name("programs")
_TIMEOUT_S = 100
_AT_ONCE = 7
_VARIANTS = {
    "redispy_raw": [
        {"PROTOCOL": protocol, "ASYNC": is_async}
        for protocol, is_async in product("23", "01")
    ]
}
# Dramatiq blocks for a result while its workers start. On a busy machine that can
# outlast redis-py's timeout of 5 s, with any server.
_URL_OPTIONS = {"dramatiq": f"?socket_timeout={_TIMEOUT_S}"}


class Run(NamedTuple):
    name: str
    server: str
    command: Sequence[str]
    variables: Mapping[str, str]


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m conformance.frameworks", description=__doc__
    )
    parser.add_argument("--only", choices=PACKAGES, action="append")
    parser.add_argument("--installed", type=Path, help="keep the frameworks there")
    parser.add_argument("--url", help="of a running server, such as a Redis")
    options = parser.parse_args(argv)
    with ExitStack() as stack, ThreadPoolExecutor(_AT_ONCE) as pool:
        folder = options.installed or stack.enter_context(tempfile.TemporaryDirectory())
        urls = {"--url": options.url} if options.url else _start_servers(stack)
        runs = [
            run
            for name in options.only or PACKAGES
            for run in runs_of(name, Path(folder, name).absolute(), urls)
        ]
        passed = []
        # The short claims of the first would expire beside the others' many workers.
        for names in (ON_STREAMS, ON_OTHER_TYPES):
            passed += pool.map(passes, [run for run in runs if run.name in names])
    print(f"frameworks: {sum(passed)} passed, {passed.count(False)} failed")
    return 0 if all(passed) else 1


def _start_servers(stack: ExitStack) -> dict[str, str]:
    urls = {}
    for mode in servers.MODES:
        server = servers.felixresp(mode, flags=["--durability", "always"])
        target = stack.enter_context(server)
        urls[f"mode {mode}"] = f"redis://{target.host}:{target.port}/0"
    return urls


def runs_of(name: str, home: Path, urls: Mapping[str, str]) -> Iterator[Run]:
    """Frameworks on streams run on each server, and the others on the first."""
    (program,) = (_PROGRAMS / name).glob("main.*")
    command = [*install(name, home), str(program)]
    chosen = list(urls) if name in ON_STREAMS else list(urls)[:1]
    for server, variant in product(chosen, _VARIANTS.get(name, [{}])):
        url = urls[server] + _URL_OPTIONS.get(name, "")
        yield Run(name, server, command, {"REDIS_URL": url, **variant})


def passes(run: Run) -> bool:
    common = {"PYTHONPATH": str(_PROGRAMS), "TIMEOUT_S": str(_TIMEOUT_S)}
    # SIGTERM comes first, so that the program can end its workers.
    timeout = "timeout", "--verbose", "--kill-after=20", str(_TIMEOUT_S + 20)
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        status = subprocess.call(
            [*timeout, *run.command],
            env={**os.environ, **common, **run.variables},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )
        output.seek(0)
        text = output.read().strip()
    shown = f"{run.name} FAILED:\n{text}" if status else text.rpartition("\n")[2]
    print(f"{run.server}, {shown}\n", end="", flush=True)
    return status == 0


if __name__ == "__main__":
    sys.exit(main())
