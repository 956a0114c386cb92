"""With --hide-arguments no route shows a job's contents, or searches them."""

import asyncio
import re
from collections import deque
from html import unescape
from urllib.parse import parse_qsl, urlencode, urlsplit
from urllib.request import urlopen

import pytest

from felixresp.tools.web.access.hiding import Hidden
from felixresp.tools.web.backend import Backend
from tests.support.waiting import Deadline
from tests.tools.web.access.planted import MARK, NEVER_SHOWN, Secrets
from tests.tools.web.process import pages
from tests.tools.web.reader import Form, Reader


@pytest.fixture
def secrets(server, redis):
    return Secrets(server.url, redis)


@pytest.fixture
def hiding(server):
    with Reader(server.url, hides_arguments=True) as reader:
        yield reader


class Crawl:
    """Follows every link, and sends every form with each of its buttons. Changes come
    last, so that all jobs are still there for the pages."""

    def __init__(self, reader, paths):
        self._answers, self.reached, self.refused = [], set(), []
        self._reader, self._seen = reader, set()
        self._links, self._changes = deque(paths), deque()
        while self._links or self._changes:
            if self._links:
                self._get(self._links.popleft())
            else:
                self._post(self._changes.popleft())
        reader.sign_in("default", "any")
        self.reached.add(("POST", "/sign-in"))
        self._post(reader.get("/").forms["sign-out"])
        self.text = "".join(self._answers)

    def _is_new(self, *request):
        path, pairs = request[-2:]
        request = (
            *request[:-2],
            path,
            frozenset(p for p in pairs if p[0] not in IGNORED),
        )
        is_new = request not in self._seen
        self._seen.add(request)
        return is_new

    def _get(self, link):
        url = urlsplit(link)
        if self._is_new(url.path, parse_qsl(url.query)):
            self._read("GET", url.path, self._reader.get(link.partition("#")[0]))

    def _post(self, form):
        self._read(
            "POST", form.action, self._reader.send(form, *TYPED.get(form.action, ()))
        )

    def _read(self, method, path, page):
        self._answers.append(f"{page.path} {dict(page.headers)} {page.html}")
        if page.status == 403:
            self.refused.append(page.path)
        if page.status < 400:
            self.reached |= {(method, path), ("GET", urlsplit(page.path).path)}
        links = re.findall(r'(?:href|src|data-from)="(/[^"]*)"', page.html)
        self._links += map(unescape, links)
        for route, form in page.forms.items():
            self._follow(
                route, form, re.findall(r'name="do" value="(\S+)">\w', page.html)
            )

    def _follow(self, route, form, buttons):
        if route in ("ask", "select"):
            for do in buttons:
                pairs = [*form.fields, ("which", "match"), ("do", do)]
                if route == "ask":
                    self._links.append(f"{form.action}?{urlencode(pairs)}")
                elif self._is_new("POST", route, pairs):  # This only counts and asks.
                    self._post(Form(form.action, pairs))
        elif "token" in dict(form.fields) and self._is_new("POST", route, form.fields):
            # A question on many jobs is kept only until a few more were asked.
            self._changes.append(form)


TYPED = {"/enqueue": [("task", "typed")]}
# Parameters that show no further job, or that change with each request.
IGNORED = "back", "told", "until", "sort", "once", "word", "tab", "task", "pattern"


def crawl(reader, secrets):
    searches = [f"/search?q={word}" for word in secrets.sought]
    return Crawl(
        reader, ["/", "/metrics", "/live", "/list?key=queue:default", *searches]
    )


def routes(reader):
    found = {(one.method, one.resource.canonical) for one in reader.router.routes()}
    return {one for one in found if one[0] != "HEAD" and one[1] != "/static"}


@pytest.mark.slow
def test_without_the_flag_the_crawl_finds_each_secret(reader, secrets):
    found = crawl(reader, secrets)

    assert routes(reader) <= found.reached
    shown = {place for place in secrets.places if secrets.at(place) in found.text}
    assert shown == secrets.places - NEVER_SHOWN


@pytest.mark.slow
def test_no_route_shows_a_secret(hiding, secrets):
    found = crawl(hiding, secrets)

    assert routes(hiding) - found.reached == {("GET", "/enqueue"), ("POST", "/enqueue")}
    assert re.findall(f"{MARK}[\\w-]*", found.text) == []
    assert found.refused == []  # No link or form leads to what cannot work.
    shown = "a-key", "a-name", "a-step", "an-error", "celery.task", "SidekiqJob", "s-1"
    assert [word for word in shown if word not in found.text] == []
    assert "Key “a-tenant” is paused, with 1 job." in found.text
    assert "1 waiting job for key “a-tenant”" in found.text


SEARCHES = [
    "/search?q={}",
    "/search?q={}&cursor=~0",
    "/jobs?key=calls&task={}",
    "/jobs?key=calls&pattern={}",
    "/dead?key=calls&contains={}",
    "/dead?key=calls&reason={}",
    "/entry?key=calls&group=g&id={}",
    "/jobs?key=keyed&typed_key={}",
    "/jobs?key=calls&typed_key={}",
    "/dead?key=calls&typed_key={}",
    "/keys?key=keyed&typed_key={}",
    "/workers?q={}",
    "/?q={}",
]
REFUSED = [
    "/search?q={}&cursor=0~0~0",
    "/jobs?key=calls&q={}",
    "/jobs?key=calls&state=retrying&count=1&q={}",
    "/jobs?key=orders&state=succeeded&q={}",
    "/dead?key=calls&text={}",
    "/ask?do=discard&key=calls&group=g&which=match&count=1&text={}",
    "/cron?q={}",
    "/enqueue?key=calls",
]


@pytest.mark.slow
def test_a_search_for_a_secret_is_answered_as_one_for_nothing(hiding, secrets):
    def answer(path, word):
        page = hiding.get(path.format(word))
        return page.status, re.sub(r"\d+", "0", page.text.replace(word, "")), page.calls

    def answer_and_control(path, word):
        """The clock changes rates and a graph's labels, and not only their digits.
        So a pair counts only if the control is the same before and after it."""
        deadline = Deadline()
        while True:
            before, found = answer(path, "nowhere"), answer(path, word)
            if answer(path, "nowhere") == before:
                return found, before
            deadline.check()

    for path in SEARCHES + REFUSED:
        for word in MARK, secrets.at("calls-waiting-unique"), secrets.at("keyed"):
            found, nothing = answer_and_control(path, word)
            assert found == nothing, path
        assert (nothing[0] == 403) == (path in REFUSED), path
        assert "Arguments hidden" in nothing[1]


@pytest.mark.slow
@pytest.mark.usefixtures("secrets")
def test_forms_that_would_look_into_jobs_are_absent_and_refused(hiding, redis):
    page = hiding.get("/jobs?key=calls&state=retrying")
    token = "token", dict(page.forms["select"].fields)["token"]
    length = redis.xlen("calls")

    assert "jobs" not in page.forms
    assert 'name="text"' not in hiding.get("/dead?key=calls").html
    assert "cron" not in hiding.get("/cron").forms
    for path, query in {
        "/select": f"do=cancel&state=retrying&which=match&q={MARK}",
        "/do": f"do=discard&which=match&count=1&text={MARK}",
        "/enqueue": "once=1&word=a&word=b",
    }.items():
        refusal = hiding.post(path, [token, *parse_qsl(f"key=calls&group=g&{query}")])
        assert (refusal.status, refusal.heading) == (403, "Arguments are hidden")
    assert redis.xlen("calls") == length


@pytest.mark.slow
@pytest.mark.usefixtures("secrets")
def test_a_change_still_tells_the_parent_and_spares_celery(hiding, redis):
    def cancel(path):
        link = hiding.get(path).links["Cancel…"]
        assert "was cancelled" in hiding.send(hiding.get(link).forms["job"]).text

    cancel("/jobs?key=children&state=suspended")
    cancel("/jobs?key=celery&state=waiting")

    assert hiding.get("/jobs?key=orders&state=waiting").calls == ["parent(…)"]
    assert redis.keys("{celery}*") == []


@pytest.mark.parametrize(
    "command",
    [
        ("HGETALL", "h"),
        ("XINFO", "STREAM", "s"),
        ("XREVRANGE", "s", "+", "-"),
        ("XJOB", "SCAN", "s", "g", "all", 0, "TEXT", "x"),
    ],
)
def test_a_new_page_cannot_ask_for_more(server, command):
    with pytest.raises(Hidden):
        asyncio.run(Backend(server.url, hides_arguments=True).ask(*command))


@pytest.mark.slow
def test_the_command_has_the_flag(server):
    with pages(server.url, "--hide-arguments") as address, urlopen(address) as answer:
        assert b"Arguments hidden" in answer.read()
