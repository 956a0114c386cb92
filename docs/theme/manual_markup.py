"""A Markdown extension that adapts pages which are also read as plain Markdown."""

import re

from markdown import Extension, Markdown
from markdown.postprocessors import Postprocessor
from markdown.preprocessors import Preprocessor

_NOTE = re.compile(r"^> \*\*Reading the Markdown\?\*\*.*\n(>.*\n)*", re.MULTILINE)
_WARNING = re.compile(r"<blockquote>(?=\s*<p><strong>Warning:)")
# Pygments knows only a shell's prompts, and takes `alice> XACK` for output.
_COMMAND = re.compile(r'<span class="go">([a-z]+&gt; )([^<]+)</span>')
# It takes a reply's `(integer)` for the prompt of a virtual environment.
_REPLY_TYPE = '<span class="gp gp-VirtualEnv">'


class _DropNote(Preprocessor):
    """Drop the note that points to source files: the site shows their docstrings."""

    def run(self, lines: list[str]) -> list[str]:
        return _NOTE.sub("", "\n".join(lines)).split("\n")


class _Mark(Postprocessor):
    """Mark warnings and commands here: GitHub does not render the site's own syntax."""

    def run(self, text: str) -> str:
        text = _COMMAND.sub(r'<span class="gp">\1</span>\2', text)
        text = text.replace(_REPLY_TYPE, '<span class="go">')
        return _WARNING.sub('<blockquote class="warning">', text)


class Markup(Extension):
    def extendMarkdown(self, md: Markdown) -> None:  # noqa: N802 - Markdown's name
        md.preprocessors.register(_DropNote(md), "drop_note", 0)
        md.postprocessors.register(_Mark(md), "mark", 0)
