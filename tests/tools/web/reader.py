"""An HTTP client for a dashboard that runs in this process, and its parsed pages."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from html import unescape
from html.parser import HTMLParser
from secrets import token_urlsafe
from types import CodeType, TracebackType
from typing import Self
from unittest.mock import patch
from urllib.parse import urlsplit

from aiohttp import CookieJar
from aiohttp.test_utils import TestClient, TestServer
from jinja2 import Environment
from jinja2.bccache import Bucket, BytecodeCache
from yarl import URL

from felixresp.tools.web.access.public_url import PublicURL
from felixresp.tools.web.application import Application

Fields = Sequence[tuple[str, str]]


@dataclass(frozen=True)
class Form:
    """The initial values of a form, without its buttons."""

    action: str
    fields: Fields


class Answer(HTMLParser):
    """What a page says, where its links lead, and its forms."""

    def __init__(self, status: int, headers: Mapping[str, str], path: str, html: str):
        super().__init__()
        self.status, self.headers, self.path, self.html = status, headers, path, html
        self.links: dict[str, str] = {}
        self.forms: dict[str, Form] = {}
        self.tags: set[str] = set()
        self.heading = ""
        self._said: list[str] = []
        self._link = self._action = ""
        self._fields: list[tuple[str, str]] = []
        self.feed(html)

    @property
    def text(self) -> str:
        """With single spaces, and with hyphens for dashes."""
        return " ".join(" ".join(self._said).split()).replace("\u2013", "-")

    @property
    def note_colour(self) -> str:
        """That of the note about a change."""
        return re.findall(r'<div class="note (\w+)" role=', self.html)[-1]

    @property
    def calls(self) -> list[str]:
        """The rows of the list of jobs, as ``send("ann")``."""
        rows = (re.sub("<[^>]*>", "", "{}({})".format(*row)) for row in self._rows())
        return list(map(unescape, rows))

    @property
    def entries(self) -> list[str]:
        """The entry IDs that the rows of the list of jobs link to."""
        return re.findall(r"[?;]id=(\d+-\d+)", "".join(row[0] for row in self._rows()))

    def _rows(self) -> list[tuple[str, str]]:
        row = r'class="name"><div class="call">(.*?) <code class="cut">(.*?)</code>'
        return re.findall(row, self.html)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        told = {name: value or "" for name, value in attrs}
        self.tags.add(tag)
        if tag == "a":
            self._link = told["href"]
            if "aria-label" in told:
                self.links.setdefault(told["aria-label"], self._link)
        elif tag == "form":
            self._action, self._fields = told.get("action", ""), []
            path = urlsplit(self._action).path.rpartition("/")[2]
            self.forms[path] = Form(self._action, self._fields)
        elif tag == "input" and "name" in told and _is_sent(told):
            self._fields.append((told["name"], told.get("value", "")))

    def handle_endtag(self, tag: str) -> None:
        if tag == "a":
            self._link = ""

    def handle_data(self, data: str) -> None:
        if self.lasttag not in ("script", "style"):
            self._said.append(data)
        if self.lasttag == "h1" and data.strip() and not self.heading:
            self.heading = data.strip()
        if self._link and data.strip():
            self.links.setdefault(data.strip(), self._link)


def _is_sent(field: Mapping[str, str]) -> bool:
    return field.get("type") not in ("checkbox", "radio") or "checked" in field


class _CompiledTemplates(BytecodeCache):
    """Each test has its own application, which would compile the templates again."""

    def __init__(self) -> None:
        self._code: dict[str, CodeType | None] = {}

    def load_bytecode(self, bucket: Bucket) -> None:
        bucket.code = self._code.get(bucket.key)

    def dump_bytecode(self, bucket: Bucket) -> None:
        self._code[bucket.key] = bucket.code


_ENVIRONMENT = partial(Environment, bytecode_cache=_CompiledTemplates())


class Reader:
    """Keeps cookies and follows redirects."""

    def __init__(
        self,
        url: str,
        address: PublicURL | None = None,
        *,
        requires_sign_in: bool = False,
        hides_arguments: bool = False,
    ) -> None:
        self._runner = asyncio.Runner()
        with patch("felixresp.tools.web.rendering.Environment", _ENVIRONMENT):
            app = Application(
                url,
                address or PublicURL(),
                requires_sign_in=requires_sign_in,
                hides_arguments=hides_arguments,
            ).build()
        self.router = app.router
        self._runner.run(self._start(app))

    async def _start(self, app: object) -> None:
        server = TestServer(app)  # type: ignore[arg-type]
        self._client = TestClient(server, cookie_jar=CookieJar(unsafe=True))
        await self._client.start_server()

    def get(self, path: str, **headers: str) -> Answer:
        return self._runner.run(self._ask("GET", path, (), headers))

    def post(
        self, path: str, fields: Fields | bytes, *, follow: bool = True, **headers: str
    ) -> Answer:
        return self._runner.run(self._ask("POST", path, fields, headers, follow=follow))

    def send(self, form: Form, *more: tuple[str, str]) -> Answer:
        return self.post(form.action, [*form.fields, *more])

    def send_from_another_tab(self, form: Form) -> Answer:
        """Send a form as if its page had been opened a second time."""
        return self.send(form, ("once", token_urlsafe()))

    def send_twice_at_once(self, form: Form) -> Sequence[Answer]:
        async def both() -> Sequence[Answer]:
            posts = (self._ask("POST", form.action, form.fields, {}) for _ in range(2))
            return await asyncio.gather(*posts)

        return self._runner.run(both())

    def sign_in(self, user: str, password: str) -> Answer:
        form = self.get("/sign-in").forms["sign-in"]
        fields = dict(form.fields) | {"user": user, "password": password}
        return self.post(form.action, list(fields.items()))

    async def _ask(
        self,
        method: str,
        path: str,
        fields: Fields | bytes,
        headers: Mapping[str, str],
        *,
        follow: bool = True,
    ) -> Answer:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        url = URL(path, encoded=True)
        async with self._client.request(
            method, url, data=fields or None, headers=named, allow_redirects=follow
        ) as reply:
            html = (await reply.read()).decode()
            return Answer(reply.status, reply.headers, str(reply.url.relative()), html)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._runner.run(self._client.close())
        self._runner.close()
