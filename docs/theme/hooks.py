"""MkDocs hooks that adapt pages which are also read as plain Markdown."""

import re

_NOTE = re.compile(r"^> \*\*Reading the Markdown\?\*\*.*\n(>.*\n)*", re.MULTILINE)
_WARNING = re.compile(r"<blockquote>(?=\s*<p><strong>Warning:)")
# Pygments knows only a shell's prompts, and takes `alice> XACK` for output.
_COMMAND = re.compile(r'<span class="go">([a-z]+&gt; )([^<]+)</span>')
# It takes a reply's `(integer)` for the prompt of a virtual environment.
_REPLY_TYPE = '<span class="gp gp-VirtualEnv">'


def on_page_markdown(markdown: str, **_: object) -> str:
    """Drop the note that points to source files: the site shows their docstrings."""
    return _NOTE.sub("", markdown)


def on_page_content(html: str, **_: object) -> str:
    """Mark warnings and commands here: GitHub does not render MkDocs's own syntax."""
    html = _COMMAND.sub(r'<span class="gp">\1</span>\2', html)
    html = html.replace(_REPLY_TYPE, '<span class="go">')
    return _WARNING.sub('<blockquote class="warning">', html)
