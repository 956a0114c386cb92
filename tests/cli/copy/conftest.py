from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.cli.copy.servers import Pair, Raw, launch
from tests.support.server_process import ServerProcess


@pytest.fixture(scope="package")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """An empty source and an empty target. The tests share the processes."""
    running: dict[tuple[str, int], ServerProcess] = {}
    with ExitStack() as stack:

        def emptied(kind: str, side: int) -> ServerProcess:
            if (kind, side) not in running:
                started = launch(kind, tmp_path_factory.mktemp(kind))
                running[kind, side] = stack.enter_context(started)
            flushes = ["FLUSHALL"], ["SCRIPT", "FLUSH"], ["FUNCTION", "FLUSH"]
            Raw(running[kind, side]).pipeline(flushes)
            return running[kind, side]

        yield lambda source, target: (emptied(source, 0), emptied(target, 1))
