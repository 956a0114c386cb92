"""A page of the manual, whose examples a test can read and run."""

from __future__ import annotations

import doctest
import re
import textwrap
from collections.abc import Callable
from typing import Any, NamedTuple

from tests.support.repository import DOCS

_URL = "redis://localhost:6379"
_HEADING_OR_BLOCK = re.compile(
    r"^#+ (?P<heading>[^\n]+)|^ *```(?P<language>\w*)\n(?P<code>.*?)^ *```",
    re.MULTILINE | re.DOTALL,
)


class Block(NamedTuple):
    heading: str  # The nearest one above it, of any level.
    language: str
    code: str
    line: int  # Of its opening fence.


class Page:
    def __init__(self, name: str) -> None:
        self.path = DOCS / name
        self.text = self.path.read_text()
        self._blocks: list[Block] = []
        heading = ""
        for found in _HEADING_OR_BLOCK.finditer(self.text):
            if found["heading"]:
                heading = found["heading"]
                continue
            code = textwrap.dedent(found["code"])
            line = self.text.count("\n", 0, found.start()) + 1
            self._blocks.append(Block(heading, found["language"], code, line))

    def blocks(self, language: str, heading: str | None = None) -> list[str]:
        """The code in that language under a heading, or on the whole page."""
        return [block.code for block in self._find({language}, heading)]

    def run(
        self,
        heading: str | None,
        names: dict[str, Any],
        url: str,
        after_prompt: Callable[[], object] = lambda: None,
    ) -> None:
        """Run the Python under a heading, or of the whole page, against that server.

        ``names`` are its globals. A block fenced as ``pycon`` is a doctest, and
        ``after_prompt`` is called after each of its statements, to run a worker.
        """
        for block in self._find({"python", "pycon"}, heading):
            # The empty lines make a traceback show the page's own line.
            code = "\n" * block.line + block.code.replace(_URL, url)
            if block.language == "python":
                exec(compile(code, self.path, "exec", dont_inherit=True), names)
                continue
            for example in doctest.DocTestParser().get_examples(code):
                self._check(example, names)
                after_prompt()

    def _check(self, example: doctest.Example, names: dict[str, Any]) -> None:
        test = doctest.DocTest([example], {}, self.path.stem, str(self.path), 0, None)
        test.globs = names  # DocTest() would copy them.
        report: list[str] = []
        runner = doctest.DocTestRunner(verbose=False, optionflags=doctest.ELLIPSIS)
        result = runner.run(test, out=report.append, clear_globs=False)
        assert not result.failed, "".join(report)

    def _find(self, languages: set[str], heading: str | None) -> list[Block]:
        found = [
            block
            for block in self._blocks
            if block.language in languages and heading in (None, block.heading)
        ]
        assert found, f"{self.path.name} has no {languages} under {heading!r}"
        return found
