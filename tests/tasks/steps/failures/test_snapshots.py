"""A handler reads the same from an exception's objects in a replay, or is refused."""

import io
import json
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field
from http.client import parse_headers
from urllib.error import HTTPError

import aiohttp
import httpx
import pytest
import requests
from multidict import CIMultiDict, CIMultiDictProxy
from pydantic import BaseModel
from sentry_sdk.utils import event_from_exception
from yarl import URL as YARL

from felixresp.tasks import StepError, current_job
from felixresp.tasks.steps.failures.reading import exception_of
from felixresp.tasks.steps.failures.writing import failure_record
from tests.tasks.steps.failures.test_failure_records import Refused, replayed

URL = "https://bank.example/pay"
BODY = b'{"code": "expired"}'
HEADERS = {"Retry-After": "7", "Set-Cookie": "session=secret"}
REQUEST = {"headers": {"Authorization": "secret"}, "json": {"card": "secret"}}


def from_requests(body=BODY, *, stream=False):
    response = requests.Response()
    response.status_code, response.url, response.raw = 402, URL, io.BytesIO(body)
    response.headers.update(HEADERS)
    response.request = requests.Request("POST", URL, **REQUEST).prepare()
    assert stream or response.content == body
    return requests.HTTPError("402", response=response)


def from_httpx(body=BODY):
    request = httpx.Request("POST", URL, **REQUEST)
    response = httpx.Response(402, headers=HEADERS, content=body, request=request)
    return httpx.HTTPStatusError("402", request=request, response=response)


@pytest.mark.parametrize("make_error", [from_requests, from_httpx])
def test_an_undo_reads_the_response_in_every_run(run, shop, make_error):
    def read(response):
        return (
            (response.status_code, bool(response), f"{response} {response.url}"),
            (response.text, response.content, response.json()),
            (response.headers["RETRY-after"], response.headers.get("ETag")),
            dict(response.headers).get("Retry-After"),
            isinstance(response, requests.Response),
            getattr(response, "status", None),
            (response.request.method, str(response.request.url)),
        )

    def flow(shop):
        try:
            shop.do("charge")
        except Exception as error:
            seen.append(read(getattr(error, "response", None)))
            shop.do("release")
            current_job().sleep("pause", 60)
            shop.do("tell")

    seen, shop.error = [], make_error()

    assert (run(flow), shop.effects) == (["done"], ["release", "tell"])
    assert seen == [read(shop.error.response)] * 2
    assert "secret" not in failure_record(shop.error)


@pytest.mark.parametrize("make_error", [from_requests, from_httpx])
def test_a_large_body_is_refused_and_the_status_kept(make_error):
    response = replayed(make_error(b"x" * 100_000)).response

    assert response.status_code == 402
    with pytest.raises(StepError, match=r"'response\.text'"):
        _ = response.text


@pytest.mark.parametrize("make_error", [from_requests, from_httpx])
@pytest.mark.parametrize(("encoding", "words"), [("utf-8", 2000), ("utf-16", 50)])
def test_a_body_in_another_alphabet_is_kept(make_error, encoding, words):
    error = make_error(f'{{"why": "{"отказ " * words}"}}'.encode(encoding))
    again = replayed(error).response

    assert again.json() == error.response.json()
    assert (again.text, again.content) == (error.response.text, error.response.content)


def test_a_url_keeps_its_parts():
    url = replayed(from_httpx()).request.url

    assert (url.host, url.path, str(url)) == ("bank.example", "/pay", URL)


def test_a_named_secret_is_not_stored():
    error = Refused(detail=Account())
    error.detail.api_key, error.detail.headers = "secret", REQUEST["headers"]

    assert "secret" not in failure_record(error, ["api_key", "headers", "password"])


@pytest.mark.parametrize(
    "url", [f"{URL}?key=secret", "https://ann:secret@bank.example"]
)
def test_a_url_with_credentials_is_stored_only_if_named(url):
    error = httpx.ReadTimeout("slow", request=httpx.Request("GET", url))

    assert "secret" not in failure_record(error)
    assert "secret" in failure_record(error, ["url"])


def from_aiohttp():
    sent = CIMultiDictProxy(CIMultiDict(REQUEST["headers"]))
    request = aiohttp.RequestInfo(YARL(URL), "POST", sent, YARL(URL))
    headers = CIMultiDictProxy(CIMultiDict(HEADERS))
    return aiohttp.ClientResponseError(request, (), status=402, headers=headers)


def from_urllib():
    lines = "".join(f"{name}: {text}\r\n" for name, text in HEADERS.items())
    headers = parse_headers(io.BytesIO(lines.encode()))
    with HTTPError(URL, 402, "Pay", headers, io.BytesIO()) as error:
        return error


@pytest.mark.parametrize("make_error", [from_aiohttp, from_urllib])
def test_an_exceptions_own_headers_are_kept(make_error):
    headers = replayed(make_error()).headers

    assert (headers["retry-after"], headers.get("ETag")) == ("7", None)
    assert "secret" not in failure_record(make_error(), ["headers", "request_info"])


def test_the_request_of_aiohttp_is_kept():
    request = replayed(from_aiohttp()).request_info

    assert (request.method, request.url.path) == ("POST", "/pay")


def test_json_has_the_outcome_that_the_library_gave():
    with_bom = replayed(from_httpx(b"\xef\xbb\xbf" + BODY))

    assert with_bom.response.json() == {"code": "expired"}
    with pytest.raises(requests.JSONDecodeError):
        replayed(from_requests(b"<html>")).response.json()


@pytest.mark.parametrize("detail", [[object()], {"code": object()}])
def test_a_collection_is_refused_if_a_member_is(detail):
    with pytest.raises(StepError, match="'detail'"):
        _ = replayed(Refused(detail=detail)).detail


def test_a_streamed_body_is_left_unread():
    error = from_requests(stream=True)

    assert replayed(error).response.status_code == 402
    assert error.response.raw.read() == BODY


@dataclass
class Card:
    brand: str


class Reason(BaseModel):
    card: Card


@dataclass
class Detail:
    reason: Reason
    token: str = field(repr=False)


def test_fields_are_kept_unless_they_are_hidden():
    error = Refused(detail=Detail(Reason(card=Card("visa")), "secret"))
    again = replayed(replayed(error))

    card = again.detail.reason.card
    assert (asdict(card), repr(card)) == ({"brand": "visa"}, "Card(brand='visa')")
    assert "secret" not in failure_record(error)


@dataclass
class Webhook:
    method: str
    url: str


class WebhookRow:
    _meta = None

    def __init__(self):
        self.id, self.method, self.url, self.headers = 7, "POST", URL, {}

    @property
    def pk(self):
        return self.id


def test_a_webhook_is_not_taken_for_a_request():
    hook = Webhook("POST", URL)
    record = failure_record(Refused(detail=[hook, WebhookRow()]), ["pk"])
    again, row = exception_of("pay", json.loads(record)).detail

    assert (str(again), row.pk) == (str(hook), 7)


class Account:
    def __init__(self):
        self.password = "secret"

    def __str__(self):
        return self.password


class Item:
    __slots__ = "sku", "supplier"

    def __init__(self, sku):
        self.sku, self.supplier = sku, Account()
        self.supplier.name = "Acme"

    @property
    def stock(self):
        raise SystemExit  # This stands for a query.


@pytest.mark.parametrize("has_clause", [False, True])
def test_an_object_keeps_what_the_code_names(app, worker, shop, queues, has_clause):
    def handle():
        try:
            shop.do("charge")
        except Refused as error:
            shop.do("release")
            return error.detail["missing"].pop().sku, error

    @app.task
    def order() -> None:
        if has_clause:
            sku, error = handle()
        else:
            with ThreadPoolExecutor() as pool:
                error = pool.submit(shop.do, "charge").exception()
            shop.do("release")
            sku = error.detail["missing"].pop().sku
        (item,) = error.detail["missing"]
        seen.append((sku, item.supplier.name, error.detail["count"] or item.stock))
        assert "secret" not in str(queues.call("HGETALL", *queues.step_keys()))
        current_job().sleep("pause", 60)

    seen = []
    shop.error = Refused(detail={"count": 2, "missing": [Item("a"), Item("b")]})
    order.enqueue()

    assert worker.run_until_empty()[-1].outcome == "done"
    assert seen == [("b", "Acme", 2)] * 2


def test_an_object_keeps_what_only_its_handler_names(run, shop):
    def flow(shop):  # The task's own function only calls this one.
        try:
            shop.do("charge")
        except Refused as error:
            shop.do("release")
            seen.append(error.detail.sku)
        current_job().sleep("pause", 60)

    seen, shop.error = [], Refused(detail=Item("a"))

    assert (run(flow), seen) == (["done"], ["a", "a"])


def test_sentry_can_report_the_exception():
    event, _ = event_from_exception(replayed(Refused(detail=Account())))

    assert event["exception"]["values"][0]["type"] == "Refused"


@pytest.mark.parametrize(
    "use",
    [
        lambda account: getattr(account, "password", None),
        str,
        repr,
        lambda account: account == 7,
        lambda account: account != 7,
        lambda account: account in {7},
    ],
)
def test_what_a_snapshot_cannot_know_is_refused(use):
    account = replayed(Refused(detail=Account())).detail

    assert isinstance(account, Account)
    assert "secret" not in failure_record(Refused(detail=Account()))
    with pytest.raises(StepError, match=r"'detail\."):
        use(account)
