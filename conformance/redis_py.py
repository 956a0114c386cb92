"""``python -m conformance.redis_py``: redis-py's own tests of data types and scripts.

They come from redis-py's source distribution on PyPI and run as they are, in an
environment of their own. Those that fail on purpose stand in redis_py.toml, each with
its reason; any other failure counts, and so does a listed test that passes.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
import tomllib
from collections import Counter
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import product
from pathlib import Path
from xml.etree import ElementTree

from . import servers
from .frameworks.installing import make_environment

VERSION = "8.1.0"
PROTOCOLS = (2, 3)
TESTS = ("tests/test_commands.py", "tests/test_asyncio/test_commands.py")
# Every test of a command is called after it.
STREAMS = "test_x"
OTHER_TYPES = (
    "hdel hexists hget hincr hkeys hlen hmget hmset hrand hscan hset hstrlen hvals "
    "bl br lindex linsert llen lmove lmpop lpop lpos lpush lrange lrem lset ltrim rp "
    "sadd scard sdiff sinter sismember smembers smismember smove sort spop srand srem "
    "sscan sunion bz z pf"
)
WHOLE_FILES = ("function", "hash", "lock", "pipeline", "scripting")
_NEEDS = ("hiredis", "pytest", "pytest-asyncio", "pytest-timeout")
_MARKS = ("-m", "not redismod and not onlycluster")
# tracebacks with sources take longer to make than all the tests to run
_WORDS = ("-m", "pytest", "-q", "--tb=native", "-p", "no:cacheprovider")
_EXPECTED = Path(__file__).with_name("redis_py.toml")


class Suite:
    """redis-py's tests in ``directory``, and a Python that can run them."""

    def __init__(self, directory: Path) -> None:
        self._python = str(directory / "venv" / "bin" / "python")
        name = f"redis=={VERSION}"
        make_environment(directory / "venv", [name, "pip", *_NEEDS])
        self._pip(
            "download", "--no-deps", "--no-binary", "redis", name, "-d", directory
        )
        archive = directory / f"redis-{VERSION}.tar.gz"
        subprocess.run(["tar", "-xzf", archive, "-C", directory], check=True)
        self._source = directory / f"redis-{VERSION}"
        self._results = directory

    def run(self, mode: str, protocol: int, postgresql: str = "") -> Mapping[str, str]:
        """Each test's outcome: passed, skipped, or the failure's first line."""
        results = self._results / f"{mode}-{protocol}.xml"
        with servers.felixresp(mode, postgresql) as target:
            url = f"redis://{target.host}:{target.port}/0"
            where = f"--redis-url={url}", f"--protocol={protocol}"
            command = [self._python, *_WORDS, *where, *_MARKS, *_choice(mode)]
            subprocess.run(
                [*command, f"--junitxml={results}"],
                cwd=self._source,
                stdout=subprocess.DEVNULL,
                check=False,
            )
        return dict(map(_outcome, ElementTree.parse(results).iter("testcase")))

    def _pip(self, *words: object) -> None:
        command = [self._python, "-m", "pip", "-q", "--disable-pip-version-check"]
        subprocess.run([*command, *map(str, words)], check=True)


def _choice(mode: str) -> list[str]:
    """Only streams depend on the mode, so the other tests run in one."""
    if mode != servers.LEASE:
        return ["-k", STREAMS, *TESTS]
    files = [f"test_{name}.py" for name in WHOLE_FILES]
    others = " or ".join([*(f"test_{name}" for name in OTHER_TYPES.split()), *files])
    names = f"{STREAMS} or (({others}) and not test_asyncio)"
    return ["-k", names, *TESTS, *(f"tests/{file}" for file in files)]


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m conformance.redis_py", description=__doc__
    )
    parser.add_argument("--mode", choices=servers.MODES, action="append")
    parser.add_argument(
        "--postgresql",
        metavar="URL",
        default="",
        help="keep the data there, each server in a database of its own",
    )
    options = parser.parse_args(argv)
    runs = list(product(options.mode or servers.MODES, PROTOCOLS))
    with tempfile.TemporaryDirectory() as directory, ThreadPoolExecutor() as pool:
        suite = Suite(Path(directory))
        found = list(pool.map(lambda run: suite.run(*run, options.postgresql), runs))
    wrong = 0
    for (mode, protocol), outcomes in zip(runs, found, strict=True):
        wrong += _tell(mode, protocol, outcomes)
    return 1 if wrong else 0


def _tell(mode: str, protocol: int, outcomes: Mapping[str, str]) -> int:
    """Print one run; how many outcomes are not as they should be."""
    reasons = tomllib.loads(_EXPECTED.read_text()) if mode == servers.LEASE else {}
    counts: Counter[str] = Counter()
    lines = []
    for test, outcome in outcomes.items():
        name = test.partition(" ")[2].partition("[")[0]
        if outcome in ("passed", "skipped"):
            counts[outcome] += 1
            if outcome == "passed" and name in reasons:
                lines.append(f"  {test} passes: take it off {_EXPECTED.name}")
        elif name in reasons:
            counts["failed on purpose"] += 1
        else:
            counts["failed"] += 1
            lines.append(f"  {test}: {outcome}")
    told = ", ".join(f"{count} {what}" for what, count in counts.items())
    print(f"mode {mode}, RESP{protocol}: {told or 'NO TEST RAN'}", *lines, sep="\n")
    return len(lines) + (not counts["passed"])


def _outcome(case: ElementTree.Element) -> tuple[str, str]:
    name = f"{case.get('classname')} {case.get('name')}"
    for kind in ("failure", "error"):
        failure = case.find(kind)
        if failure is not None:
            return name, failure.get("message", kind).partition("\n")[0]
    return name, "passed" if case.find("skipped") is None else "skipped"


if __name__ == "__main__":
    sys.exit(main())
