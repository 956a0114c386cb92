"""SAVE, BGSAVE, DEBUG, REPLICAOF, WAIT, and CLIENT PAUSE and REPLY."""

from __future__ import annotations

import pytest

from felixresp.commands.context import (
    After,
    Checkpoint,
    Commit,
    Outcome,
    PauseClients,
    Reload,
    ResumeClients,
    Save,
    Sleep,
)
from felixresp.protocol.reply import OK, Error, Simple, Verbatim
from tests.commands.driver import NOW_MS, WALL_MS, Driver


def effect(driver: Driver, line: str) -> object:
    """What the command asks of the server; what its reply waits for."""
    answer = driver.run(line)
    assert isinstance(answer, Outcome), answer
    (found,) = answer.effects
    return found.effect if isinstance(found, After) else found


def test_save_answers_after_it_is_done(driver: Driver) -> None:
    assert isinstance(effect(driver, "SAVE"), Save)
    assert driver.run("LASTSAVE") == WALL_MS // 1000


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("BGSAVE", b"Background saving started"),
        ("BGSAVE schedule", b"Background saving started"),
        ("BGREWRITEAOF", b"Background append only file rewriting started"),
    ],
)
def test_a_checkpoint_begins_in_the_background(
    driver: Driver, line: str, text: bytes
) -> None:
    answer = driver.run(line)

    assert isinstance(answer, Outcome)
    assert answer.reply == Simple(text)
    assert isinstance(answer.effects[0], Checkpoint)


def test_a_second_bgsave_is_refused_while_one_runs(driver: Driver) -> None:
    driver.server.saving = True

    assert driver.error("BGSAVE") == "ERR Background save already in progress"
    answer = driver.run("BGREWRITEAOF")
    assert isinstance(answer, Outcome)
    assert answer.reply == Simple(b"Background append only file rewriting scheduled")


@pytest.mark.parametrize(
    ("who", "address", "allowed"),
    [
        ("local", b"127.0.0.1:5000", True),
        ("local", b"127.0.0.9:5000", True),
        ("local", b"[::1]:5000", True),
        ("local", b"10.0.0.1:5000", False),
        ("local", b"?:0", False),
        ("yes", b"10.0.0.1:5000", True),
        ("no", b"127.0.0.1:5000", False),
    ],
)
def test_debug_is_for_those_whom_the_setting_names(
    driver: Driver, who: str, address: bytes, *, allowed: bool
) -> None:
    driver.settings.enable_debug_command = who
    driver.client.address = address

    answer = driver.run("DEBUG ERROR text")

    assert (
        answer == Error(b"text") if allowed else b"not allowed" in str(answer).encode()
    )


@pytest.mark.parametrize(
    ("word", "seconds"),
    [("0.5", 0.5), ("x", 0), ("-1", 0), ("nan", 0), ("inf", 3600), ("1e99", 3600)],
)
def test_debug_sleep_takes_any_word(driver: Driver, word: str, seconds: float) -> None:
    assert effect(driver, f"DEBUG SLEEP {word}") == Sleep(seconds)


@pytest.mark.parametrize(
    "line", ["DEBUG RELOAD", "DEBUG LOADAOF", "DEBUG RELOAD NOSAVE"]
)
def test_debug_reload_is_an_effect(driver: Driver, line: str) -> None:
    assert isinstance(effect(driver, line), Reload)


def test_an_error_made_to_order_stays_one_line(driver: Driver) -> None:
    assert driver.run([b"DEBUG", b"ERROR", b"ERR a\r\n+OK"]) == Error(b"ERR a +OK")
    assert driver.run([b"DEBUG", b"ERROR", b""]) == Error(b"ERR")


def test_active_expiry_can_be_switched(driver: Driver) -> None:
    assert driver.run("DEBUG SET-ACTIVE-EXPIRE 0") == OK
    assert not driver.server.active_expiry
    assert driver.run("DEBUG SET-ACTIVE-EXPIRE 1") == OK
    assert driver.server.active_expiry


def test_a_pause_has_an_end_and_a_kind(driver: Driver) -> None:
    assert effect(driver, "CLIENT PAUSE 5") == PauseClients(NOW_MS + 5, True)
    assert effect(driver, "CLIENT PAUSE 5 write") == PauseClients(NOW_MS + 5, False)
    assert isinstance(effect(driver, "CLIENT UNPAUSE"), ResumeClients)


def test_replies_are_skipped_by_number(driver: Driver) -> None:
    driver.run("CLIENT REPLY SKIP")
    assert driver.client.replies_to_skip == 2

    driver.run("CLIENT REPLY OFF")
    driver.run("CLIENT REPLY SKIP")
    assert driver.client.replies_to_skip == -1

    driver.run("RESET")
    assert driver.client.replies_to_skip == 0


def test_waitaof_answers_when_all_is_on_disk(driver: Driver) -> None:
    assert isinstance(effect(driver, "WAITAOF 1 0 0"), Commit)

    driver.settings.durability = "none"

    assert driver.run("WAITAOF 0 0 0") == [0, 0]
    assert "appendonly is disabled" in driver.error("WAITAOF 1 0 0")


def test_nobody_is_followed(driver: Driver) -> None:
    assert driver.run("REPLICAOF no one") == OK
    assert driver.error("REPLICAOF 10.0.0.1 6379").startswith("ERR Replication is not")
    assert driver.run("ROLE") == [b"master", 0, []]
    assert driver.error("FAILOVER TO h 1 FORCE TIMEOUT 5") == (
        "ERR FAILOVER requires connected replicas."
    )


def test_lolwut_tells_the_version(driver: Driver) -> None:
    assert driver.run("LOLWUT VERSION 5") == Verbatim(b"Redis ver. 8.10.0\n")
