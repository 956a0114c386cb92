"""A page of the manual, whose examples a test can read and run."""

from __future__ import annotations

import doctest
import re
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from tests.support.repository import DOCS, ROOT
from tests.support.server_process import HOST

DOCUMENTS = [*sorted(ROOT.glob("*.md")), *sorted(DOCS.rglob("*.md"))]
NO_SERVER = "unix:///nonexistent"  # For examples that must not connect.
_ADDRESS = re.compile(r"(localhost|127\.0\.0\.1|queue\.example):6379")
_OTHER_SERVER = re.compile(r"(:|port[= ]|-p |, )63(79|80)\b|\b(App|Redis|Worker)\(\)")
_HEADING_OR_BLOCK = re.compile(
    r"^#+ (?P<heading>[^\n]+)|^ *```(?P<language>\w*)\n(?P<code>.*?)^ *```",
    re.MULTILINE | re.DOTALL,
)


def url_of(port: int) -> str:
    return f"redis://{HOST}:{port}"


def local(code: str, url: str) -> str:
    """The code for the test's server. Fails if it could reach a developer's own."""
    code = code.replace("redis://localhost:6379", url)
    code = _ADDRESS.sub(url.partition("//")[2], code)
    assert not _OTHER_SERVER.search(code), f"this is not for the test's server: {code}"
    return code


class Block(NamedTuple):
    heading: str  # The nearest one above it, of any level.
    language: str
    code: str
    line: int  # Of its opening fence.


class Page:
    def __init__(self, name: str | Path) -> None:
        self.path = DOCS / name
        self.text = self.path.read_text()
        self.all_blocks: list[Block] = []
        heading = ""
        for found in _HEADING_OR_BLOCK.finditer(self.text):
            if found["heading"]:
                heading = found["heading"]
                continue
            code = textwrap.dedent(found["code"])
            line = self.text.count("\n", 0, found.start()) + 1
            self.all_blocks.append(Block(heading, found["language"], code, line))

    def blocks(self, language: str, heading: str | None = None) -> list[str]:
        """The code in that language under a heading, or on the whole page."""
        return [block.code for block in self._find({language}, heading)]

    def source(self, url: str, *headings: str) -> str:
        """The Python under the headings as one file, for that server."""
        blocks = [code for one in headings for code in self.blocks("python", one)]
        return local("".join(blocks), url)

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
            code = "\n" * block.line + local(block.code, url)
            if block.language == "python":
                exec(compile(code, self.path, "exec", dont_inherit=True), names)
                continue
            for example in doctest.DocTestParser().get_examples(code):
                self._check(example, names)
                after_prompt()

    def run_prompts(self, heading: str, names: dict[str, Any], url: str) -> None:
        """Run only the ``pycon`` blocks under a heading, for a test that has loaded
        the other code as a file."""
        for block in self._find({"pycon"}, heading):
            code = "\n" * block.line + local(block.code, url)
            for example in doctest.DocTestParser().get_examples(code):
                self._check(example, names)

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
            for block in self.all_blocks
            if block.language in languages and heading in (None, block.heading)
        ]
        assert found, f"{self.path.name} has no {languages} under {heading!r}"
        return found
