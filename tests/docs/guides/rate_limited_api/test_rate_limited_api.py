"""The examples of docs/guides/rate-limited-api.md do what the page says, also through
a killed worker. Each has only the page's first block beside it, as a reader may."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from contextlib import ExitStack, closing, suppress

import httpx
import pytest

from felixresp.tasks import ChildFailed, JobCancelled, JobFailed
from felixresp.tasks.testing import InlineWorker
from tests.docs.guides.rate_limited_api import kill_points
from tests.docs.guides.rate_limited_api.scripted_api import (
    MOCK,
    ScriptedApi,
    hold,
    refuse,
    say,
    wait_for_hang_up,
)
from tests.docs.support.commands import lines, parse
from tests.docs.support.pages import Page, local
from tests.docs.support.program import Program
from tests.docs.support.rules import RULES, extended, printed, signed_in
from tests.support.server_process import ServerProcess
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker.conftest import Command

PAGE = Page("guides/rate-limited-api.md")
PIPELINE = "Call a slow, rate-limited API"
BUDGET = "Stay within a budget of tokens"
DEBOUNCE = "Debounce edits"
BATCH = "Send several jobs in one call"
CANCEL = "Stop a call when its job is cancelled"
STREAM = "Stream words to a browser"
PRINTED_API = "http://127.0.0.1:9000"
SHORT_QUIET = "QUIET = timedelta(milliseconds=200)\n"
# The test worker skips these, and no busy machine lets them pass by themselves.
LONG_DELAYS = "QUIET = FLUSH_DELAY = timedelta(minutes=5)\n"
HOUR_S = 3600


@pytest.fixture
def server(tmp_path):
    flags = "--durability", "none", "--group-disconnect-grace-ms", "300"
    with ServerProcess.start(tmp_path / "data", *flags) as running:
        yield running


@pytest.fixture
def api():
    with ScriptedApi().running() as running:
        yield running


@pytest.fixture
def load(server, api, tmp_path, new_module):
    """Writes summaries.py with the examples under these headings, and imports it."""

    def load(*headings, more="", url=server.url, api_url=api.url):
        code = "".join(PAGE.blocks("python", one)[0] for one in (PIPELINE, *headings))
        assert PRINTED_API in code
        code = local(code, url).replace(PRINTED_API, api_url) + more
        path = tmp_path / "summaries.py"
        path.write_text(code)
        module = new_module("summaries")
        exec(compile(code, path, "exec", dont_inherit=True), vars(module))
        for opened in module.app, module.api, module.store:
            stack.enter_context(closing(opened))
        return module

    with ExitStack() as stack:
        yield load


@pytest.fixture
def load_web(new_module):
    def load_web():
        module = new_module("web")
        exec(PAGE.blocks("python", STREAM)[1], vars(module))
        return module

    return load_web


class Workers:
    """Runs one ``felixresp worker`` for summaries.py at a time."""

    def __init__(self, directory, url):
        self._directory, self._url = directory, url
        self._command = None
        self._earlier_logs = ""

    @property
    def log(self):
        return self._earlier_logs + (self._command.log if self._command else "")

    def start(self, point="never", times=1, app=f"{kill_points.__name__}:app"):
        (self._directory / "kill-at").write_text(f"{point} {times}")
        self._command = Command(self._directory, self._url, [app], fork=True)

    def kill_at(self, point, times=1):
        """Start a worker, and kill it right after that point."""
        self.start(point, times)
        stopped = self._directory / "stopped"
        until(stopped.exists)
        stopped.unlink()
        self.kill()

    def kill(self):
        if not self._command:
            return
        self._command.process.kill()
        with suppress(FileNotFoundError, ProcessLookupError):
            pid = self._directory / "pid"
            os.kill(int(pid.read_text()), signal.SIGKILL)
        pid.unlink(missing_ok=True)
        self._command.process.wait()
        self._earlier_logs, self._command = self.log, None


@pytest.fixture
def workers(server, tmp_path):
    workers = Workers(tmp_path, server.url)
    yield workers
    workers.kill()
    print(workers.log)


def work(summaries):
    return InlineWorker(summaries.app).run_until_empty(limit=500)


def finish(summaries, job):
    """Work until the job has ended. A killed worker's job takes a moment to return."""

    def has_ended():
        work(summaries)
        job.refresh()
        return job.is_finished

    until(has_ended)
    return job.return_value


def saved(output):
    """The lines that ``refresh`` has printed."""
    return [line for line in output.splitlines() if line.startswith("doc-")]


def shown(event):
    return json.loads(event.removeprefix("data: "))


@pytest.mark.slow
def test_the_pipeline_runs_as_the_page_says(load, workers, server, tmp_path):
    mock, _, worker = lines(*PAGE.blocks("sh", PIPELINE))
    (tmp_path / MOCK.name).write_text(MOCK.read_text())
    with closing(Program([*mock.split()[1:], "0"], "mock.log", tmp_path)) as program:
        load(api_url=program.said(1)[0].split()[-1])
        workers.start(app=parse(worker).app)

        PAGE.run_prompts(PIPELINE, {}, server.url)


@pytest.mark.parametrize(
    ("header", "delay_s"),
    [("7", 7), (None, 30), ("Fri, 31 Dec 1999 23:59:59 GMT", 30)],
)
def test_a_429_uses_no_attempt(load, api, header, delay_s):
    summaries = load()
    api.scripts["a"] = [refuse(429, header)] * 2
    job = summaries.ask.enqueue("a")

    last = work(summaries)[-1]

    assert job.result(0) == "A"
    assert (last.attempt, last.after_s) == (1, pytest.approx(2 * delay_s))


@pytest.mark.slow(everywhere=True)
def test_a_spent_quota_fails_the_pipeline_after_an_hour(load, api, client):
    def spent(call):
        client.execute_command("DEBUG ADVANCE", 25 * 60_000)
        return refuse(429, "1")(call)

    summaries = load()
    api.scripts["a"] = [spent] * 10
    summaries.digest.enqueue("acme", ["a"])

    last = work(summaries)[-1]

    assert (last.outcome, type(last.error)) == ("dead", ChildFailed)
    assert api.calls == ["a"] * 3


@pytest.mark.slow
def test_a_tenant_with_a_backlog_leaves_room_for_another(load, api, workers):
    summaries = load()
    api.scripts["big"] = [hold] * 20
    big = summaries.digest.enqueue("big", ["big"] * 20)
    workers.start()
    until(lambda: len(api.calls) >= 4)

    assert summaries.digest.enqueue("small", ["a"]).result(WAIT_S) == "A"
    assert api.calls.count("big") == 4
    api.released.set()
    assert big.result(WAIT_S).split() == ["BIG"] * 20


@pytest.mark.slow
def test_a_kill_repeats_only_the_call_that_it_interrupts(load, api, workers):
    summaries = load()
    job = summaries.digest.enqueue("acme", ["a", "b"])

    workers.kill_at("reply", times=3)  # That of the call that combines.

    assert finish(summaries, job) == "A B"
    assert sorted(api.calls) == ["A B", "A B", "a", "b"]


@pytest.mark.slow(everywhere=True)
def test_each_job_waits_for_the_tokens_of_those_before_it(load, client):
    summaries = load(BUDGET)
    tokens = HOUR_S * summaries.TOKENS_PER_SECOND
    jobs = [summaries.ask_within_budget.enqueue(prompt, tokens) for prompt in "abc"]

    attempts = work(summaries)

    assert [round(attempt.after_s / HOUR_S) for attempt in attempts] == [0, 1, 2]
    assert [job.result(0) for job in jobs] == ["A", "B", "C"]
    assert round(client.ttl("llm:budget") / HOUR_S) == 3


@pytest.mark.slow
def test_only_a_kill_within_the_step_reserves_again(load, api, workers, client):
    summaries = load(BUDGET)
    job = summaries.ask_within_budget.enqueue("a", 100)

    workers.kill_at("EVAL")
    workers.kill_at("reply")

    assert finish(summaries, job) == "A"
    assert api.calls == ["a", "a"]
    assert client.info("commandstats")["cmdstat_eval"]["calls"] == 2


@pytest.mark.slow(everywhere=True)
def test_only_the_last_edit_is_summarized(load, server, api, client, capsys):
    summaries = load(DEBOUNCE, more=LONG_DELAYS)
    PAGE.run_prompts(DEBOUNCE, {}, server.url)

    attempts = work(summaries)

    assert saved(capsys.readouterr().out) == ["doc-7 SECOND DRAFT"]
    assert api.calls == ["second draft"]
    assert attempts[-1].after_s > 0
    assert client.ttl("llm:edit:doc-7") > 0


@pytest.mark.slow(everywhere=True)
def test_a_new_edit_replaces_one_that_is_retrying(load, api):
    def edit_again(call):
        edited.enqueue("doc-7", "new")
        return refuse(429, "600")(call)

    summaries = load(DEBOUNCE, more=LONG_DELAYS)
    edited = summaries.edited.using(key="doc-7")
    api.scripts["old"] = [edit_again]
    edited.enqueue("doc-7", "old")

    work(summaries)

    assert api.calls == ["old", "new"]


def test_an_edit_outlives_the_expiry_of_its_key(load, capsys):
    summaries = load(DEBOUNCE)
    summaries.refresh.enqueue("doc-7", "a", "an edit of last week")

    work(summaries)

    assert saved(capsys.readouterr().out) == ["doc-7 A"]


@pytest.mark.slow
def test_no_kill_loses_the_last_edit(load, workers, capsys):
    def has_saved_the_last_edit():
        work(summaries)
        return saved(capsys.readouterr().out)[-1:] == ["doc-7 NEW"]

    summaries = load(DEBOUNCE, more=SHORT_QUIET)
    edited = summaries.edited.using(key="doc-7")
    edited.enqueue("doc-7", "old")
    edited.enqueue("doc-7", "new")

    workers.kill_at("SET", times=2)  # The old edit is replaced, the new not enqueued.
    workers.kill_at("reply")

    until(has_saved_the_last_edit)


@pytest.mark.slow
def test_a_slow_call_does_not_overwrite_a_later_edit(load, api, workers):
    edited = load(DEBOUNCE, more=SHORT_QUIET).edited
    api.scripts["old"] = [hold]
    edited.using(key="doc-7").enqueue("doc-7", "old")
    workers.start()
    until(lambda: api.calls)

    edited.using(key="doc-7").enqueue("doc-7", "new")
    for count in 1, 2:  # These give the new edit the time to overtake.
        edited.using(key="doc-8").enqueue("doc-8", "other")
        until(lambda count=count: len(saved(workers.log)) >= count)
    api.released.set()

    until(lambda: len(saved(workers.log)) == 4)
    assert saved(workers.log)[2:] == ["doc-7 OLD", "doc-7 NEW"]


@pytest.mark.slow
def test_jobs_share_calls_of_up_to_100_texts(load, api, client):
    summaries = load(BATCH, more=LONG_DELAYS)
    texts = ["x" * length for length in range(1, 102)]
    jobs = [summaries.embed.enqueue(text) for text in texts]

    work(summaries)

    assert [job.result(0) for job in jobs] == [[len(text)] for text in texts]
    assert [len(call.split()) for call in api.calls] == [100, 1]
    assert client.keys("llm:*") == []


def test_a_batch_waits_after_a_429(load, api):
    summaries = load(BATCH, more=LONG_DELAYS)
    api.scripts["a bb"] = [refuse(429, "1")]
    jobs = [summaries.embed.enqueue(text) for text in ("a", "bb")]

    attempts = work(summaries)

    assert [job.result(0) for job in jobs] == [[1], [2]]
    assert api.calls == ["a bb"] * 2
    assert [one.task for one in attempts].count("summaries.flush") == 1


@pytest.mark.slow
def test_a_rejected_text_fails_only_its_own_job(load, api, client):
    summaries = load(BATCH, more="BATCH_TIMEOUT = timedelta(seconds=1)\n")
    api.scripts["a bad"] = [refuse(400)] * 500
    api.scripts["bad"] = [refuse(400)] * 500
    api.scripts["a"] = [refuse(429, "1")]
    good, bad = (summaries.embed.enqueue(text) for text in ("a", "bad"))

    assert finish(summaries, good) == [1]
    with pytest.raises(JobFailed, match="400"):
        finish(summaries, bad)
    until(lambda: not client.keys("llm:*"))


@pytest.mark.slow
def test_a_job_that_is_killed_as_it_parks_its_text_gets_a_flush(load, workers):
    summaries = load(BATCH)
    job = summaries.embed.enqueue("a")

    workers.kill_at("HSETEX")

    assert finish(summaries, job) == [1]


@pytest.mark.slow
def test_a_killed_flush_leaves_no_job_waiting(load, workers, client):
    summaries = load(BATCH)
    jobs = [summaries.embed.enqueue(text) for text in ("a", "bb", "ccc")]

    workers.kill_at("reply")
    workers.kill_at("signal")  # The first of several.

    assert [finish(summaries, job) for job in jobs] == [[1], [2], [3]]
    assert client.keys("llm:*") == []


@pytest.mark.slow
def test_a_cancel_closes_the_call_also_after_a_kill(load, api, workers):
    ask = load(CANCEL).ask_until_cancelled
    api.scripts["a"] = [wait_for_hang_up] * 2
    api.scripts["b"] = [wait_for_hang_up]
    api.scripts["c"] = [refuse(429, "1")]
    repeated, cancelled_meanwhile = ask.enqueue("a"), ask.enqueue("b")
    workers.start()
    until(lambda: len(api.calls) == 2)
    workers.kill()
    assert cancelled_meanwhile.cancel(any_state=True)
    workers.start()
    until(lambda: api.calls.count("a") == 2)

    assert repeated.cancel(any_state=True)

    until(lambda: len(api.hang_ups) == 3)
    with pytest.raises(JobCancelled):
        repeated.result(WAIT_S)
    assert ask.enqueue("c").result(WAIT_S) == "C"
    assert sorted(api.calls) == ["a", "a", "b", "c", "c"]


@pytest.mark.slow
def test_a_second_answer_replaces_the_first(load, load_web, api, workers, client):
    summaries, web = load(STREAM), load_web()
    api.scripts["hi"] = [say("good", "day", "sir"), say("hello", then=hold)]
    job = summaries.chat.enqueue("hi")
    events = web.events(job.id)

    workers.kill_at("EXEC", times=2)
    assert shown(next(events)) == "good day"
    assert client.ttl(f"llm:words:{job.id}") > 0
    workers.start()
    until(lambda: client.xlen(f"llm:words:{job.id}") == 3)

    assert shown(next(events)) == "hello"
    assert shown(next(web.events(job.id))) == "hello"  # As after a reconnect.
    api.released.set()
    assert job.result(WAIT_S) == "hello"
    assert [*events] == ['data: "hello"\n\n', "event: end\ndata: succeeded\n\n"]


@pytest.mark.slow
def test_the_browser_gets_no_word_twice_and_always_an_end(load, load_web, api, client):
    def get(job_id):
        browser = httpx.AsyncClient(transport=httpx.ASGITransport(web.web))
        reply = browser.get(f"http://127.0.0.1/words/{job_id}")
        return asyncio.run(asyncio.wait_for(reply, WAIT_S)).text

    summaries, web = load(STREAM), load_web()
    api.scripts["a b"] = [refuse(429, "1")]
    api.scripts["bad"] = [refuse(400)] * 40
    done, dead, cancelled = map(summaries.chat.enqueue, ["a b", "bad", "c"])
    cancelled.cancel(any_state=True)
    work(summaries)
    # A client resends a command whose reply was lost.
    waiting = summaries.chat.enqueue("a b")
    for _, entry in client.xrange(f"llm:words:{done.id}") * 2:
        client.xadd(f"llm:words:{waiting.id}", entry)

    assert shown(next(web.events(waiting.id))) == "A B"
    assert get(done.id) == 'data: "A B"\n\nevent: end\ndata: succeeded\n\n'
    assert get(dead.id) == "event: end\ndata: dead\n\n"
    assert get(cancelled.id) == "event: end\ndata: cancelled\n\n"
    assert get("invented") == "event: end\ndata: unknown\n\n"


@pytest.mark.slow
def test_the_printed_permissions_are_enough(load, load_web, server, client, capsys):
    for_worker, for_web = (rule.words for rule in RULES if rule.page == PAGE.path.stem)
    scripts = extended("Scripts and functions").words[len(printed("producer").words) :]
    worker = printed("task-worker").for_queues("api", "default")
    worker.create(client, *scripts, *for_worker)
    summaries = load(BUDGET, DEBOUNCE, BATCH, CANCEL, STREAM, url=signed_in(server.url))
    jobs = [
        summaries.digest.enqueue("acme", ["a"]),
        summaries.ask_within_budget.enqueue("a", 1),
        summaries.ask_until_cancelled.enqueue("a"),
        summaries.chat.enqueue("a"),
        summaries.embed.enqueue("a"),
        summaries.edited.enqueue("doc-7", "a"),
    ]

    work(summaries)

    assert [job.result(0) for job in jobs] == ["A", "A", "A", "A", [1], None]
    assert saved(capsys.readouterr().out) == ["doc-7 A"]

    printed("task-producer").for_queues("api", "default").create(client, *for_web)
    summaries = load(STREAM, url=signed_in(server.url))
    job = summaries.chat.enqueue("a")
    client.copy(f"llm:words:{jobs[3].id}", f"llm:words:{job.id}")
    assert shown(next(load_web().events(job.id))) == "A"
