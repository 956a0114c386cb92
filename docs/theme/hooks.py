"""MkDocs hooks that adapt pages which are also read as plain Markdown."""

import re

_NOTE = re.compile(r"^> \*\*Reading the Markdown\?\*\*.*\n(>.*\n)*", re.MULTILINE)
_WARNING = re.compile(r"<blockquote>(?=\s*<p><strong>Warning:)")


def on_page_markdown(markdown: str, **_: object) -> str:
    """Drop the note that points to source files: the site shows their docstrings."""
    return _NOTE.sub("", markdown)


def on_page_content(html: str, **_: object) -> str:
    """Mark warnings for the style sheet. GitHub does not render MkDocs's own syntax."""
    return _WARNING.sub('<blockquote class="warning">', html)
