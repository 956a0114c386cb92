"""The pages in a real browser: keys, script, colours, a phone."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest
from redis import Redis
from selenium.webdriver import Chrome, Keys
from selenium.webdriver.common.by import By
from selenium.webdriver.support.wait import WebDriverWait

from felixresp.tasks import App, current_job
from felixresp.tasks.testing import InlineWorker
from tests.support.server_process import HOST, ServerProcess
from tests.tools.jobs.joins import suspended_parent
from tests.tools.web.chromium import (
    DESK,
    LEAN,
    PHONE,
    chromium,
    complaints,
    hosts,
    show_as,
)
from tests.tools.web.jobs import bury
from tests.tools.web.process import pages

LONG = "shop:eu-central-1:orders:status-changed:notify-marketplace-sellers:v2"
BODY = '{"event": "order.paid", "note": "' + "x" * 300 + '"}'
LIMIT_S = 60
_LOOKS = """
const style = getComputedStyle(document.body), page = document.documentElement
return [page.scrollWidth, style.backgroundColor, style.color]"""
# A panel clips what is wider, so the page's own width does not show it.
_CLIPPED = """
const isCut = (part, panel) => part !== panel &&
  (getComputedStyle(part).overflowX !== 'visible' || isCut(part.parentElement, panel))
return [...document.querySelectorAll('.panel')].flatMap(panel =>
  [...panel.querySelectorAll('*')].filter(part => part.checkVisibility() &&
    part.getBoundingClientRect().right > panel.getBoundingClientRect().right + 1 &&
    !isCut(part.parentElement, panel)).map(part => part.outerHTML.slice(0, 80)))"""
# With latency, the second click comes when the first has reached the dashboard, but its
# answer has not replaced the page. Sending the first with fetch has this effect at any
# speed.
_CLICK_AGAIN_AFTER_THE_FIRST_REQUEST = """
const form = one('main form'), button = one('button.main')
form.addEventListener('submit', async event => {
  event.preventDefault()
  const body = new URLSearchParams(new FormData(form))
  await fetch(form.action, { method: 'POST', body })
  button.click()
}, { once: true })
button.click()"""

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def address(server: ServerProcess) -> Iterator[str]:
    with pages(server.url) as found:
        yield found


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Chrome]:
    with chromium(tmp_path_factory.mktemp("browser"), *LEAN) as one:
        yield one


@pytest.fixture
def browser(running: Chrome, address: str) -> Iterator[Chrome]:
    """Afterwards nothing may have gone wrong in it, and nobody else was asked."""
    show_as(running, DESK)
    complaints(running)
    hosts(running)
    yield running
    assert complaints(running) == []
    assert hosts(running) == {address.removeprefix("http://")}


@pytest.fixture
def ids(redis: Redis) -> list[str]:
    """Of dead letters, and there is a queue with a long name."""
    redis.xadd(LONG, {"job": "x"})
    fields = {"body": BODY, "picture": b"\x89PNG" + bytes(100)}
    found = bury(redis, "webhook", "deliver", ["timeout: no answer"] * 25, fields)
    return [id_.decode() for id_ in found]


def press(browser: Chrome, *keys: str) -> None:
    for key in keys:
        browser.switch_to.active_element.send_keys(key)


def until(browser: Chrome, words: str) -> None:
    """A page that was clicked on comes a moment later."""

    def is_said(_: Chrome) -> bool:
        said = browser.execute_script("return document.body?.innerText ?? ''")
        return words in said

    WebDriverWait(browser, LIMIT_S, 0.05).until(is_said, words)


def test_somebody_finds_a_queue_and_puts_letters_back_by_keys(
    browser: Chrome,
    address: str,
    redis: Redis,
    ids: list[str],  # noqa: ARG001
) -> None:
    browser.get(address)
    browser.find_element(By.TAG_NAME, "body").send_keys("/")
    press(browser, "hook", Keys.ENTER)
    until(browser, "All matching queues")
    browser.find_element(By.TAG_NAME, "body").send_keys("j")
    press(browser, Keys.ENTER)
    until(browser, "By reason")
    browser.find_element(By.TAG_NAME, "body").send_keys("j")
    press(browser, "x", "j", "j", "x")
    browser.find_element(By.XPATH, "//button[text()='Retry…']").click()
    until(browser, "Retry 2 dead letters?")
    browser.find_element(By.XPATH, "//button[text()='Retry 2 jobs']").click()
    until(browser, "2 queued for retry.")

    assert redis.execute_command("XDLQ", "LEN", "webhook", "deliver") == 23


def test_one_box_chooses_all_of_the_page(
    browser: Chrome,
    address: str,
    ids: list[str],  # noqa: ARG001
) -> None:
    browser.get(f"{address}/dead?key=webhook&group=deliver")
    browser.find_element(By.ID, "all").click()
    browser.find_element(By.XPATH, "//button[text()='Discard…']").click()

    until(browser, "Discard 20 dead letters?")


def test_that_box_is_there_when_a_page_was_renewed(
    browser: Chrome,
    address: str,
    ids: list[str],  # noqa: ARG001
) -> None:
    """As at the end of a long search."""
    browser.get(f"{address}/dead?key=webhook&group=deliver")
    browser.execute_script("delete one('main').dataset.from; return renew()")
    browser.find_element(By.ID, "all").click()

    assert len(browser.find_elements(By.CSS_SELECTOR, "tbody .pick :checked")) == 20


def test_an_open_page_takes_fresh_figures(
    browser: Chrome,
    address: str,
    redis: Redis,
    ids: list[str],  # noqa: ARG001
) -> None:
    browser.get(address)
    redis.xadd("sitemap", {"job": "x"})

    until(browser, "sitemap")


def test_a_queue_takes_fresh_counts_and_keeps_its_ticked_rows(
    browser: Chrome, address: str, redis: Redis, ids: list[str]
) -> None:
    browser.get(f"{address}/queue?key=webhook")
    browser.find_element(By.CSS_SELECTOR, "tbody .pick input").click()
    redis.execute_command("XDLQ", "DISCARD", "webhook", "deliver", *ids[:2])

    until(browser, "last hour: 23")

    assert len(browser.find_elements(By.CSS_SELECTOR, "tbody .pick :checked")) == 1
    redis.delete("webhook")
    browser.execute_script("renew()")
    until(browser, "No queue webhook")
    assert all("404" in line for line in complaints(browser))


@pytest.mark.parametrize("width", [PHONE, DESK])
def test_every_page_fits(
    browser: Chrome, address: str, server: ServerProcess, ids: list[str], width: int
) -> None:
    with Redis(HOST, server.port, decode_responses=True, protocol=2) as texts:
        parent = suspended_parent(texts, 3)[0]
        word = "unbroken" * 20
        texts.xgroup_create(word, "other", mkstream=True)
        texts.xgroup_create(word, word)
        dead = texts.xadd(word, {"task": word})
        texts.xreadgroup(word, word, {word: ">"})
        failure = "FATAL", "IDS", 1, dead, "REASON", word
        texts.execute_command("XNACK", word, word, *failure)
    place = "key=webhook&group=deliver"
    wide = f"key={word}&group={word}&task={word}&worker={word}"
    show_as(browser, width)
    for path in (
        "",
        f"queue?{place}",
        f"queue?key={LONG}",
        f"dead?{place}",
        f"dead?{place}&text=order",
        f"entry?{place}&id={ids[0]}",
        f"entry?key=albums&group=workers&id={parent}",
        f"ask?{place}&do=redrive&which=match",
        *("workers", "cron", f"search?q={ids[0]}"),
        *(f"{page}?{wide}" for page in ("queue", "tasks", "jobs", "dead", "enqueue")),
        f"entry?{wide}&id={dead}",
        f"ask?{wide}&do=pause",
        "sign-in",
    ):
        browser.get(f"{address}/{path}")
        assert browser.execute_script(_CLIPPED) == [], path
        for colours in "dark", "light":
            show_as(browser, width, colours)
            needed, ground, letters = browser.execute_script(_LOOKS)
            assert needed <= width, path
            is_dark = brightness(ground) < brightness(letters)
            assert is_dark == (colours == "dark"), path


def bad_night(redis: Redis, suffix: str) -> None:
    """Four tasks fail in each of ten queues, and jobs wait in other databases."""
    pipeline = redis.pipeline(transaction=False)
    ask = pipeline.execute_command
    for number in range(10):
        key = f"orders-{number}{suffix}"
        ask("XGROUP", "CREATE", key, "workers", 0, "MKSTREAM")
        for job in range(1, 25):
            task = ("charge", "ship", "refund", "invoice")[job % 4]
            reason = "REASON", f"TimeoutError: the {task} service is down{suffix}"
            ask("XADD", key, job, "task", f"shop.{task}{suffix}")
            ask("XPOLL", key, "workers", "w")
            mode, delay = ("FATAL", ()) if job < 5 else ("FAIL", ("DELAY", 3_600_000))
            ask("XNACK", key, "workers", mode, "IDS", 1, job, *delay, *reason)
    for db in range(1, 16):
        pipeline.lpush("celery", "job").move("celery", db)
    pipeline.execute()


@pytest.mark.parametrize("suffix", ["", LONG * 2], ids=["short", "long"])
def test_the_queues_begin_on_the_first_screen(
    browser: Chrome, address: str, redis: Redis, suffix: str
) -> None:
    bad_night(redis, suffix)
    try:
        for maxmemory, words in ((0, "10 of 10 queues"), (1, "Memory is full")):
            redis.config_set("maxmemory", maxmemory)
            show_as(browser, DESK)
            browser.get(address)
            until(browser, words)
            first_queue = browser.find_element(By.CSS_SELECTOR, ".queues tbody tr")
            trouble = browser.find_element(By.CLASS_NAME, "trouble")

            assert first_queue.rect["y"] + 30 <= 900
            if not suffix:
                assert trouble.get_property("scrollHeight") <= trouble.rect["height"]
            show_as(browser, PHONE)
            assert browser.execute_script(_LOOKS)[0] <= PHONE
    finally:
        redis.config_set("maxmemory", 0)


def brightness(colour: str) -> int:
    return sum(int(part) for part in colour.removeprefix("rgb(").strip(")").split(","))


def test_ticking_a_row_selects_only_ticked_rows(
    browser: Chrome, address: str, redis: Redis
) -> None:
    for _ in range(3):
        redis.xadd("mail", {"task": "send"})
    browser.get(f"{address}/jobs?key=mail&state=waiting&task=send")

    browser.find_element(By.CSS_SELECTOR, "tbody .pick input").click()
    browser.find_element(By.CSS_SELECTOR, "button[value=cancel]").click()

    until(browser, "Cancel 1 waiting job?")


def click(browser: Chrome, label: str) -> None:
    browser.find_element(By.XPATH, f"//*[text()='{label}']").click()


def test_a_double_click_enqueues_one_job(
    browser: Chrome, address: str, redis: Redis
) -> None:
    redis.xgroup_create("mail", "workers", mkstream=True)
    redis.execute_command(
        "XCRON", "SET", "mail", "night", "@yearly", "FIELDS", "f", "v"
    )
    browser.get(f"{address}/cron-run?key=mail&name=night")

    browser.execute_script(_CLICK_AGAIN_AFTER_THE_FIRST_REQUEST)

    until(browser, "This form was already sent")
    until(browser, "The job was enqueued.")
    assert redis.xlen("mail") == 1


def test_a_refresh_keeps_the_focus_on_its_queue(
    browser: Chrome, address: str, redis: Redis
) -> None:
    def add(queue: str, count: int) -> None:
        for _ in range(count):
            redis.xadd(queue, {"job": "x"})

    def focused() -> str | None:
        browser.execute_script("return renew()")
        return browser.switch_to.active_element.get_attribute("href")

    for queue, count in ("first", 3), ("second", 2):
        redis.xgroup_create(queue, "workers", mkstream=True)
        add(queue, count)
    browser.get(address)
    browser.execute_script("one('tbody a[title=second]').focus()")

    add("second", 5)  # The table is sorted by the waiting jobs.
    assert focused() == f"{address}/queue?key=second"
    assert browser.switch_to.active_element.get_attribute("title") == "second"
    redis.delete("second")
    assert focused() is None


def test_enqueue_keeps_its_input_through_back_and_a_refusal(
    browser: Chrome, address: str, redis: Redis
) -> None:
    typed = {"task": "send", "args": '["ann"]', "fields": "key=a\npriority=5"}

    def inputs() -> dict[str, str | None]:
        until(browser, "Enqueue a job in mail")
        return {
            name: browser.find_element(By.NAME, name).get_property("value")
            for name in typed
        }

    def ask() -> None:
        click(browser, "Enqueue…")
        until(browser, "Enqueue this job?")

    redis.xadd("mail", {"task": "send"})
    redis.execute_command("XCFGSET", "mail", "MAX-BACKLOG", 1)
    browser.get(f"{address}/enqueue?key=mail")
    for name, text in typed.items():
        browser.find_element(By.NAME, name).send_keys(text)

    ask()
    browser.back()
    assert inputs() == typed
    ask()
    click(browser, "Back")
    assert inputs() == typed
    ask()
    click(browser, "Enqueue the job")
    until(browser, "Nothing was enqueued.")
    assert inputs() == typed
    assert all("409" in line for line in complaints(browser))


def test_a_succeeded_workflow_and_its_children_lead_to_each_other(
    browser: Chrome, address: str, server: ServerProcess
) -> None:
    with closing(App(server.url)) as app:
        for queue in "orders", "shipping":
            app.configure_queue(queue, history=10)

        @app.task(name="book", queue="shipping")
        def book(parcel: int) -> str:
            return f"booked {parcel}"

        @app.task(name="fulfil", queue="orders")
        def fulfil(parcels: int) -> str:
            current_job().gather("ship", [book.prepare(n) for n in range(parcels)])
            return f"shipped {parcels}"

        fulfil.using(once="order-17").enqueue(2)
        fulfil.enqueue(3)
        InlineWorker(app).run_until_empty()

    browser.get(f"{address}/search?q=order-17")
    follow(browser, "fulfil", "A record keeps the names of its steps")
    follow(browser, "Search for its children", "2 children")
    show_as(browser, PHONE)
    assert browser.execute_script(_CLIPPED) == []
    follow(browser, "book", "It is child 1 of 2 in the step “ship”")
    follow(browser, "Show its parent", "shipped 2")


def follow(browser: Chrome, label: str, words: str) -> None:
    browser.find_element(By.LINK_TEXT, label).click()
    until(browser, words)


def test_a_failing_job_has_its_own_error_and_button(
    browser: Chrome, address: str, redis: Redis
) -> None:
    bury(redis, "payments", "workers", ["Declined: no funds"])
    id_ = redis.xadd("payments", {"order": "order-17"}).decode()
    redis.execute_command("XGROUP CONFIG SET payments workers backoff none")
    for delay_ms in 0, 3_600_000:
        redis.execute_command("XPOLL payments workers w1")
        failure = "IDS", 1, id_, "DELAY", delay_ms, "REASON", "OSError: bad gateway"
        redis.execute_command("XNACK payments workers FAIL", *failure)
    browser.get(address)

    said = "return each('.finding div p').map(line => line.innerText)"
    of_letters, dead_error, of_job, job_error, *_ = browser.execute_script(said)

    assert of_letters == "1 dead letter in the last hour."
    assert of_job.startswith(f"Job {id_} has been failing")
    assert (dead_error, job_error) == ("Declined: no funds", "OSError: bad gateway")
    follow(browser, "Retrying jobs", "order-17")
    browser.back()
    follow(browser, "Dead letters", "By reason")


def test_a_form_of_an_ended_session_returns_to_its_page(
    browser: Chrome, address: str, redis: Redis
) -> None:
    def sign_in(words: str) -> None:
        browser.find_element(By.NAME, "password").send_keys("pw", Keys.ENTER)
        until(browser, words)

    def is_paused() -> bool:
        reply = redis.execute_command("XGROUP DESCRIBE mail workers")
        return bool(reply[b"paused"])

    redis.xgroup_create("mail", "workers", mkstream=True)
    redis.execute_command("ACL SETUSER default resetpass >pw")
    question = f"{address}/ask?do=pause&key=mail&group=workers"
    browser.get(question)
    sign_in("Equivalent command")
    browser.delete_all_cookies()  # The cookie expires with its session.

    browser.find_element(By.CSS_SELECTOR, "button.main").click()
    until(browser, "Nothing was changed. Your session had ended")
    sign_in("Equivalent command")

    until(browser, "Nothing was changed. Your session had ended")
    assert browser.current_url.startswith(question)
    assert not is_paused()
    browser.find_element(By.CSS_SELECTOR, "button.main").click()
    until(browser, "Resume")
    assert is_paused()
    browser.delete_all_cookies()
