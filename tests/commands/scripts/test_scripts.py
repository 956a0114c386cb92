"""EVAL, SCRIPT, FUNCTION: the scripts of redis-py's Lock."""

from __future__ import annotations

import re

import pytest
from redis.lock import Lock

from felixresp.engine.scripts import sha1_of
from felixresp.protocol.reply import OK
from tests.commands.driver import WALL_MS, Driver
from tests.support.replies import as_dict

RELEASE = b"c3f8721cbb97f72bc19e972846bd7aaf91901658"
EXTEND = b"a4e8783852e6b949f9ef3a97212805108459a890"
REACQUIRE = b"1cac51482acf5858da00f6d685d68f886cd6b6b2"
# since redis-py 8
EXTEND_8 = b"f335028e570b0f7f958d558097d9857b8dd9b09b"
REACQUIRE_8 = b"86adac77e1e4eac7090cbbe12386ad98a2b4124c"

TEXTS = [
    text.encode()
    for text in (
        Lock.LUA_RELEASE_SCRIPT,
        Lock.LUA_EXTEND_SCRIPT,
        Lock.LUA_REACQUIRE_SCRIPT,
        # Before redis-py 8 they did not check that the time is positive.
        re.sub(r" +if tonumber.*\n.*\n.*\n", "", Lock.LUA_EXTEND_SCRIPT),
        re.sub(r" +if tonumber.*\n    (.*\n).*\n", r"\1", Lock.LUA_REACQUIRE_SCRIPT),
    )
]


@pytest.fixture
def driver(driver: Driver) -> Driver:
    """Scripts are turned off, those of Lock are loaded, and a lock is held for 10 s."""
    driver.settings.enable_scripts = "no"
    for text in TEXTS:
        assert driver.run([b"SCRIPT", b"LOAD", text]) == sha1_of(text)
    driver.run("SET lock token PX 10000")
    return driver


def evalsha(sha1: bytes, *arguments: str, key: str = "lock") -> list[bytes]:
    return [b"EVALSHA", sha1, b"1", key.encode(), *map(str.encode, arguments)]


@pytest.mark.parametrize("text", TEXTS)
def test_the_scripts_of_redis_py_are_served(text: bytes) -> None:
    driver = Driver()
    sha1 = sha1_of(text)
    assert driver.run([b"SCRIPT", b"EXISTS", sha1]) == [0]

    assert driver.run([b"SCRIPT", b"LOAD", text]) == sha1
    assert driver.run([b"SCRIPT", b"EXISTS", sha1, b"x"]) == [1, 0]
    assert driver.run(evalsha(sha1, "token", "1000", "0")) == 0


def test_eval_loads_its_script_too() -> None:
    driver = Driver()
    text = Lock.LUA_RELEASE_SCRIPT.encode()
    assert driver.error([b"EVALSHA", RELEASE, b"0"]).startswith("NOSCRIPT ")

    assert driver.run([b"EVAL", text, b"1", b"lock", b"token"]) == 0
    assert driver.run(evalsha(RELEASE, "token")) == 0
    assert driver.run("SCRIPT FLUSH") == OK
    assert driver.error(evalsha(RELEASE, "token")).startswith("NOSCRIPT ")


def test_a_library_named_like_a_lock_script_is_not_exempt(driver: Driver) -> None:
    code = b"redis.register_function('%b', function() return 1 end)" % RELEASE
    load = [b"FUNCTION", b"LOAD", b"REPLACE", b"#!lua name=%b\n%b" % (RELEASE, code)]
    driver.settings.enable_scripts = "yes"
    assert driver.run(load) == RELEASE

    driver.settings.enable_scripts = "no"

    assert "--enable-scripts no" in driver.error(load)
    assert "--enable-scripts no" in driver.error([b"FCALL", RELEASE, b"0"])


def test_a_lock_is_released_by_its_token(driver: Driver) -> None:
    assert driver.run(evalsha(RELEASE, "other")) == 0
    assert driver.run(evalsha(RELEASE)) == 0
    assert driver.run("EXISTS lock") == 1
    assert driver.run(evalsha(RELEASE, "token")) == 1
    assert driver.run("EXISTS lock") == 0


@pytest.mark.parametrize(
    ("sha1", "arguments", "left_ms"),
    [
        (EXTEND, ("5000", "0"), 15_000),
        (EXTEND, ("5000", "1"), 5000),
        (EXTEND, ("5000",), 5000),
        (EXTEND, ("1e3", "0"), 11_000),
        (EXTEND, ("-20000", "0"), None),
        (EXTEND, ("0", "1"), None),
        (EXTEND_8, ("5000", "0"), 15_000),
        (EXTEND_8, ("-20000", "0"), 10_000),
        (EXTEND_8, ("0", "1"), 10_000),
        (REACQUIRE, ("5000",), 5000),
        (REACQUIRE, ("0",), None),
        (REACQUIRE_8, ("5000",), 5000),
        (REACQUIRE_8, ("0",), 10_000),
        (REACQUIRE_8, ("nan",), 10_000),
    ],
)
def test_a_lock_gets_another_time(
    driver: Driver, sha1: bytes, arguments: tuple[str, ...], left_ms: int | None
) -> None:
    assert driver.run(evalsha(sha1, "other", *arguments)) == 0
    assert driver.run("PEXPIRETIME lock") == WALL_MS + 10_000

    assert driver.run(evalsha(sha1, "token", *arguments)) == 1
    expires_ms = -2 if left_ms is None else WALL_MS + left_ms
    assert driver.run("PEXPIRETIME lock") == expires_ms


def test_a_lock_without_a_time_is_not_extended(driver: Driver) -> None:
    driver.run("SET lock token")

    assert driver.run(evalsha(EXTEND, "token", "5000", "1")) == 0
    assert driver.run(evalsha(REACQUIRE, "token", "5000")) == 1
    assert driver.run("PTTL lock") == 5000


@pytest.mark.parametrize(
    ("sha1", "arguments", "line", "text"),
    [
        (EXTEND, (), 18, "ERR Lua redis lib command arguments must be strings or int"),
        (EXTEND, ("x", "1"), 18, "ERR value is not an integer or out of range"),
        (EXTEND, ("1.5", "0"), 18, "ERR value is not an integer or out of range"),
        (EXTEND, ("inf", "0"), 18, "ERR value is not an integer or out of range"),
        (EXTEND, ("x", "0"), 16, "ERR user_script:16: attempt to perform arithmetic"),
        (EXTEND, ("1_0", "0"), 16, "ERR user_script:16: attempt to perform arithm"),
        (EXTEND_8, (), 18, "ERR user_script:18: attempt to compare nil with number"),
        (EXTEND_8, ("1.5", "1"), 21, "ERR value is not an integer or out of range"),
        (REACQUIRE, (), 6, "ERR Lua redis lib command arguments must be strings or"),
        (REACQUIRE_8, (), 6, "ERR user_script:6: attempt to compare number with nil"),
        (REACQUIRE_8, ("1.5",), 7, "ERR value is not an integer or out of range"),
    ],
)
def test_a_time_that_is_none_fails_as_the_script_would(
    driver: Driver, sha1: bytes, arguments: tuple[str, ...], line: int, text: str
) -> None:
    error = driver.error(evalsha(sha1, "token", *arguments))

    assert error.startswith(text)
    assert error.endswith(f" script: {sha1.decode()}, on @user_script:{line}.")
    assert driver.run("PEXPIRETIME lock") == WALL_MS + 10_000


def test_a_script_of_a_read_only_call_may_not_write(driver: Driver) -> None:
    text = Lock.LUA_RELEASE_SCRIPT.encode()

    for call in ([b"EVALSHA_RO", RELEASE], [b"EVAL_RO", text]):
        assert driver.run([*call, b"1", b"lock", b"other"]) == 0
        error = driver.error([*call, b"1", b"lock", b"token"])
        assert error.startswith("ERR Write commands are not allowed")
    assert driver.run("EXISTS lock") == 1


def test_a_script_does_only_what_its_user_may(driver: Driver) -> None:
    driver.run("ACL SETUSER u on nopass ~lock +evalsha +get")
    user = driver.connect()
    driver.run("AUTH u x", user)

    denied = driver.show(evalsha(RELEASE, "token"), client=user)
    elsewhere = driver.show(evalsha(RELEASE, "token", key="other"), client=user)

    assert "ACL failure in script: User u has no permissions to run the 'del'" in denied
    assert elsewhere == "!NOPERM No permissions to access a key"
    assert driver.run("EXISTS lock") == 1
    logged = [as_dict(e) for e in driver.show("ACL LOG")]
    assert [(entry["context"], entry["object"]) for entry in logged] == [
        ("toplevel", "other"),
        ("lua", "del"),
    ]


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("EVALSHA x 5", "NOSCRIPT No matching script. Please use EVAL."),
        ("EVAL x 2 a", "ERR Number of keys can't be greater than number of args"),
        ("EVAL x -1 a", "ERR Number of keys can't be negative"),
        ("EVAL x y a", "ERR value is not an integer or out of range"),
        ("SCRIPT KILL", "NOTBUSY No scripts in execution right now."),
        ("SCRIPT FLUSH x", "ERR SCRIPT FLUSH only support SYNC|ASYNC option"),
        ("FUNCTION FLUSH x", "ERR FUNCTION FLUSH only supports SYNC|ASYNC option"),
        ("FUNCTION LIST x", "ERR Unknown argument x"),
        ("FUNCTION LIST LIBRARYNAME", "ERR library name argument was not given"),
    ],
)
def test_script_errors(driver: Driver, words: str, text: str) -> None:
    assert driver.error(words) == text


def test_without_libraries_nothing_is_listed(driver: Driver) -> None:
    assert driver.run("FUNCTION LIST LIBRARYNAME x WITHCODE") == []
    assert driver.run("FUNCTION FLUSH ASYNC") == OK
    assert driver.error("FUNCTION FLUSH SYNC SYNC").startswith("ERR unknown subcommand")
    assert driver.run("FUNCTION HELP")
    assert driver.run("SCRIPT HELP")


def test_the_keys_of_a_script_are_counted(driver: Driver) -> None:
    assert driver.run("COMMAND GETKEYS EVAL x 2 a b c") == [b"a", b"b"]
    for count in ("0", "9", "x", "-1"):
        assert driver.run(f"COMMAND GETKEYS EVAL x {count} a b") == []
