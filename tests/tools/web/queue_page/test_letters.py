"""Dead letters are found, chosen and changed, and never more than a page said."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from redis import Redis

from felixresp.tools.web.dead_letters import search
from felixresp.tools.web.queue_page import letter_list
from tests.tools.web.jobs import bury
from tests.tools.web.reader import Answer, Reader

pytestmark = pytest.mark.slow(everywhere=True)

PAGE = "/dead?key=webhook&group=deliver"
TIMEOUT, GONE = "timeout: no answer", "410 Gone"


def left(redis: Redis) -> int:
    return int(redis.execute_command("XDLQ", "LEN", "webhook", "deliver"))


@pytest.fixture
def ids(redis: Redis) -> Sequence[str]:
    """Of 30 letters: 20 timeouts, 9 that are gone, and one without a reason."""
    reasons = [TIMEOUT] * 20 + [GONE] * 9 + [""]
    return [id_.decode() for id_ in bury(redis, "webhook", "deliver", reasons)]


def choose(page: Answer, reader: Reader, do: str, *ids: str) -> Answer:
    form = page.forms["ask"]
    which = [("which", "chosen" if ids else "match")]
    fields = [*form.fields, *which, *(("id", id_) for id_ in ids), ("do", do)]
    return reader.get(query(form.action, fields))


def query(path: str, fields: Sequence[tuple[str, str]]) -> str:
    from urllib.parse import urlencode  # noqa: PLC0415

    return f"{path}?{urlencode(fields)}"


def test_reasons_are_counted_and_lead_to_their_letters(
    reader: Reader, ids: Sequence[str]
) -> None:
    page = reader.get(PAGE)

    assert "30 dead letters" in page.text
    assert "1-20 of 30" in page.text
    assert "No reason given 1" in page.text
    gone = reader.get(page.links[GONE])
    assert "1-9 of 9" in gone.text
    assert ids[20] in gone.links
    assert ids[0] not in gone.links
    assert "1-1 of 1" in reader.get(page.links["No reason given"]).text


def test_letters_are_listed_although_their_count_takes_too_long(
    reader, ids, monkeypatch
):
    with monkeypatch.context() as patched:
        patched.setattr(letter_list, "COUNT_S", 0)
        page = reader.get(PAGE)

    assert "Counting by reason took too long" in page.text
    assert ids[-1] in page.links
    assert "No reason given 1" in reader.get(page.links["Count again"]).text


def test_the_next_page_goes_on_where_one_ended(
    reader: Reader, ids: Sequence[str]
) -> None:
    first = reader.get(PAGE)
    second = reader.get(first.links["Next 20"])

    shown = [id_ for page in (first, second) for id_ in page.links if id_ in ids]
    assert sorted(shown) == sorted(ids)
    assert "21-30 of 30" in second.text


def test_text_that_was_cut_is_still_text(reader: Reader, redis: Redis) -> None:
    """Wherever that is in a character."""
    fields = {f"{'x' * start}": f"{'x' * start}{'注文' * 900}" for start in (1, 2, 3)}
    bury(redis, "webhook", "deliver", ["late"], fields)

    found = reader.get(PAGE)

    assert found.text.count("x注文") == 3
    assert "bytes)" not in found.text


def test_chosen_ones_are_put_back_and_no_other(
    reader: Reader, redis: Redis, ids: Sequence[str]
) -> None:
    question = choose(reader.get(PAGE), reader, "redrive", ids[0], ids[25])

    assert "Retry 2 dead letters?" in question.text
    assert left(redis) == 30
    done = reader.send(question.forms["do"])
    assert "2 queued for retry." in done.text
    assert left(redis) == 28
    assert ids[0] not in done.entries
    again = reader.send_from_another_tab(question.forms["do"])
    assert "0 queued for retry. 2 were no longer dead." in again.text


def test_all_that_match_are_discarded(
    reader: Reader, redis: Redis, ids: Sequence[str]
) -> None:
    page = reader.get(reader.get(PAGE).links[GONE])
    question = choose(page, reader, "discard")

    assert "Discard 9 dead letters?" in question.text
    assert f"Reason {GONE}" in question.text
    done = reader.send(question.forms["do"])
    assert "9 discarded." in done.text
    assert left(redis) == 21
    assert ids[20] not in done.links


def test_what_died_since_is_left(
    reader: Reader,
    redis: Redis,
    ids: Sequence[str],  # noqa: ARG001
) -> None:
    question = choose(reader.get(PAGE), reader, "redrive")
    redis.execute_command("XGROUP", "SETID", "webhook", "deliver", "$")
    bury(redis, "webhook", "deliver", [TIMEOUT])

    assert "30 queued for retry." in reader.send(question.forms["do"]).text
    assert left(redis) == 1


def test_nothing_is_done_if_more_match_than_it_said(
    reader: Reader,
    redis: Redis,
    ids: Sequence[str],  # noqa: ARG001
) -> None:
    form = choose(reader.get(PAGE), reader, "discard").forms["do"]

    again = reader.post(form.action, [*form.fields, ("count", "7")])

    assert "Nothing was changed." in again.text
    assert "7 matched when you confirmed; 30 match now." in again.text
    assert "Discard 30 dead letters?" in again.text
    assert left(redis) == 30
    assert "30 discarded." in reader.send(again.forms["do"]).text


def test_a_few_may_be_put_back_first(
    reader: Reader,
    redis: Redis,
    ids: Sequence[str],  # noqa: ARG001
) -> None:
    question = choose(reader.get(PAGE), reader, "redrive")

    done = reader.send(question.forms["do"], ("limit", "10"))

    assert "10 queued for retry." in done.text
    assert left(redis) == 20


@pytest.mark.parametrize("more", [("count", "0"), ("limit", "0"), ("do", "pause-all")])
def test_a_damaged_form_never_means_all(
    reader: Reader,
    redis: Redis,
    ids: Sequence[str],  # noqa: ARG001
    more: tuple[str, str],
) -> None:
    fields = [("key", "webhook"), ("group", "deliver"), ("do", "discard"), more]
    token = dict(
        reader.get("/ask?do=pause&key=webhook&group=deliver").forms["do"].fields
    )

    assert reader.post("/do", [*fields, ("token", token["token"])]).status == 400
    assert left(redis) == 30


def test_nothing_chosen_is_told(reader: Reader, ids: Sequence[str]) -> None:  # noqa: ARG001
    page = reader.get(PAGE)
    fields = [*page.forms["ask"].fields, ("do", "redrive")]

    found = reader.get(query(page.forms["ask"].action, fields))

    assert "Nothing was selected." in found.text
    assert "30 dead letters" in found.text


@pytest.mark.slow
def test_a_text_is_searched_in_turns_that_end(
    reader: Reader, redis: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing can be chosen before all is read or somebody stops it."""
    monkeypatch.setattr(search, "_TURN_S", 0)  # One step a turn.
    for number in range(60):
        to = "partner-44" if number % 2 else "partner-8"
        redis.execute_command("XGROUP", "SETID", *created(redis), "$")
        bury(redis, "webhook", "deliver", [TIMEOUT], {"to": to})

    page, turns = reader.get(f"{PAGE}&text=partner-44"), 1
    while "match so far" in page.text:
        assert "checkbox" not in page.html
        assert 'http-equiv="refresh"' in page.html
        page, turns = reader.get(page.path), turns + 1

    assert turns > 1
    assert "30 of 60 have “partner-44” in a field." in page.text
    question = choose(page, reader, "discard")
    assert "Discard 30 dead letters?" in question.text
    assert "30 discarded." in reader.send(question.forms["do"]).text
    assert left(redis) == 30
    assert "No dead letters match." in reader.get(f"{PAGE}&text=partner-44").text


def created(redis: Redis) -> tuple[str, str]:
    if not redis.exists("webhook"):
        redis.execute_command("XGROUP", "CREATE", "webhook", "deliver", "0", "MKSTREAM")
    return "webhook", "deliver"


def test_an_age_is_fixed_when_the_page_is_made(
    reader: Reader,
    redis: Redis,
    ids: Sequence[str],  # noqa: ARG001
) -> None:
    page = reader.get(f"{PAGE}&age=15min")
    assert "All matching dead letters 30" in page.text
    assert "No dead letters match." in reader.get(f"{PAGE}&age=before-1h").text

    question = choose(page, reader, "discard")

    assert "Failed since" in question.text
    assert "30 discarded." in reader.send(question.forms["do"]).text
    assert left(redis) == 0


def test_reasons_are_counted_again_when_letters_came_or_went(
    reader: Reader, redis: Redis, ids: Sequence[str]
) -> None:
    assert "410 Gone 9" in reader.get(PAGE).text

    redis.execute_command("XDLQ", "DISCARD", "webhook", "deliver", ids[20])

    assert "410 Gone 8" in reader.get(PAGE).text

    redis.execute_command("XDLQ", "DISCARD", "webhook", "deliver", ids[21])
    bury(redis, "webhook", "deliver", [TIMEOUT])

    assert "410 Gone 7" in reader.get(PAGE).text


@pytest.mark.usefixtures("ids")
def test_numbers_are_true_with_more_reasons_than_the_server_tells(
    reader: Reader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(letter_list, "REASONS_MAX", 2)
    monkeypatch.setattr("felixresp.tools.queries.queues.reasons.REASONS_MAX", 2)

    assert "All dead letters 30 " in reader.get(PAGE).text
    assert "All matching dead letters 29+ " in reader.get(f"{PAGE}&cause=consumer").text
