"""What a script cannot reach, change or outlast, and who may run one."""

from __future__ import annotations

import tracemalloc

import pytest
from redis.lock import Lock

from felixresp.commands.context import Undo
from felixresp.config import MiB
from felixresp.engine import scripts
from felixresp.protocol.reply import OK, Error
from tests.commands.driver import Driver

ABSENT = """python debug io package require module dofile loadfile load loadstring
getfenv setfenv newproxy collectgarbage gcinfo print jit ffi"""
LIBRARY = b"#!lua name=l\nredis.register_function('f', function() return 1 end)"


def run(driver: Driver, text: str, *words: bytes):
    return driver.run([b"EVAL", text.encode(), b"0", *words])


def error(driver: Driver, text: str) -> str:
    return driver.error([b"EVAL", text.encode(), b"0"])


def test_nothing_of_python_files_or_processes_has_a_name(driver: Driver) -> None:
    for name in ABSENT.split():
        assert f"nonexistent global variable '{name}'" in error(
            driver, f"return {name}"
        )
    for name in ("string.dump", "('').dump", "os.execute", "os.getenv", "os.remove"):
        assert run(driver, f"return type({name})") == b"nil"


@pytest.mark.parametrize(
    "catch",
    [
        "select(2, pcall(fail))",
        "select(2, xpcall(fail, function(e) return e end))",
        "select(2, xpcall(error, fail))",
        "select(2, coroutine.resume(coroutine.create(fail)))",
        "select(2, pcall(coroutine.wrap(fail)))",
    ],
)
def test_a_caught_error_is_never_a_python_object(driver: Driver, catch: str) -> None:
    for failing in ("redis.call('nothing')", "cjson.decode('{')"):
        text = f"local function fail() {failing} end return type({catch})"
        assert run(driver, text) in (b"string", b"table")


def test_one_script_changes_nothing_for_the_next(driver: Driver) -> None:
    for table in ("_G", "redis", "string", "cjson", "getmetatable('')", "math", "bit"):
        for write in ("t[1] = 1", "rawset(t, 1, 1)", "table.insert(t, 1)"):
            assert "readonly table" in error(driver, f"local t = {table} {write}")
        assert "protected metatable" in error(driver, f"setmetatable({table}, {{}})")
        assert run(driver, f"return next({table}) == nil") == 1


def test_bytecode_and_extreme_arguments_are_refused(driver: Driver) -> None:
    assert "unexpected symbol" in error(driver, "\x1bLua")
    assert "longer than 16 MiB" in error(driver, " " * (16 * MiB + 1))
    assert "too many results" in error(driver, "unpack({}, 2^29, 2^29)")
    assert "too complex" in error(driver, "string.find('', string.rep('a', 20000))")
    assert (
        run(driver, "local a = string.rep('a', 20000) return (a:find(a, 1, true))") == 1
    )


def test_a_script_takes_more_arguments_than_luas_stack(driver: Driver) -> None:
    words = [b"%d" % at for at in range(9000)]
    request = [b"EVAL", b"return {#KEYS, #ARGV, ARGV[8998]}", b"2", *words]
    assert driver.run(request) == [2, 8998, b"8999"]
    assert run(driver, "return ARGV", *words) == words


@pytest.mark.parametrize(
    "text",
    [
        "spin()",
        "while true do pcall(spin) end",
        "while true do xpcall(spin, spin) end",
        "xpcall(error, spin)",
        "while true do coroutine.resume(coroutine.create(spin)) end",
        "coroutine.wrap(function() coroutine.wrap(spin)() end)()",
        "while true do redis.pcall('ping') end",
    ],
)
def test_no_loop_outlasts_the_time_limit(driver: Driver, text: str) -> None:
    driver.settings.script_time_limit_ms = 1
    clock = iter(range(0, 10**15, 100_000))
    driver.server.statistics.clock_ns = clock.__next__
    spin = "local function spin() while true do end end "

    assert "script-time-limit-ms" in error(driver, spin + text)
    assert run(driver, "return 1") == 1


@pytest.mark.parametrize(
    "text",
    [
        "return #string.rep('x', 2^23)",
        "pcall(string.rep, 'x', 2^23) return 1",
        "local t = {} for i = 1, 1e7 do t[i] = {} end",
        "local t = {} for i = 1, 1e3 do t[i] = redis.call('get', 'big') .. i end",
        "local t = {} t[1] = t t[2] = t return t",
        "local t = {} for i = 1, 40 do t = {t, t} end return cjson.encode(t)",
        "return cjson.decode('[' .. string.rep('{},', 1e5) .. '1]')",
        "for i = 1, 1e3 do redis.call('publish', 'c', redis.call('get', 'big')) end",
    ],
)
def test_no_script_outgrows_the_memory_limit(driver: Driver, text: str) -> None:
    driver.settings.script_max_memory = MiB
    driver.run([b"SET", b"big", b"x" * 100_000])

    assert error(driver, text).endswith("more memory than script-max-memory")
    assert run(driver, "return #redis.call('get', 'big')") == 100_000


@pytest.mark.parametrize(
    "use", ["t", "redis.call('rpush', 'l', unpack(t))", "cmsgpack.pack(unpack(t))"]
)
def test_one_string_many_times_is_refused_before_it_is_copied(
    driver: Driver, use: str
) -> None:
    driver.settings.script_max_memory = MiB
    fill = "local s, t = string.rep('x', 1e5), {} for i = 1, %d do t[i] = s end "
    assert not isinstance(run(driver, fill % 3 + "return " + use), Error)

    tracemalloc.start()
    try:
        refusal = error(driver, fill % 500 + "return " + use)
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()

    assert refusal.endswith("more memory than script-max-memory")
    assert peak_bytes < 5 * MiB


def test_writes_count_as_memory_and_are_to_be_undone(driver: Driver) -> None:
    driver.settings.script_max_memory = MiB
    with pytest.raises(Undo):
        run(driver, "for i = 1, 99 do redis.call('set', i, string.rep('x', 1e5)) end")


@pytest.mark.slow(everywhere=True)
def test_failing_scripts_leave_no_memory_behind(driver: Driver) -> None:
    failing = [
        "redis.call('get', {})",
        "cjson.encode({1/0})",
        "error({string.rep('x', 99)})",
    ]
    used = []
    for _ in range(2):
        for text in failing * 300:
            assert isinstance(run(driver, text), Error)
        driver.server.scripting._interpreter._state.collect()
        used.append(driver.server.scripting.used_bytes)
    assert used[1] < used[0] + 900 * 32  # Less than any object takes.


def test_a_script_reads_entries_that_are_not_in_memory(driver: Driver) -> None:
    driver.settings.stream_node_max_entries = 2
    for at in range(1, 8):
        driver.run(f"XADD s {at}-1 f v")
    driver.chill(b"s")

    text = "redis.call('incr', 'n') return #redis.call('xrange', 's', '-', '+')"
    assert run(driver, text) == 7
    assert driver.server.loaded
    assert driver.run("GET n") == b"1"
    assert not any(node.pins for node in driver.keyspace.stream(0, b"s").nodes)


def test_when_space_is_low_a_script_that_drains_may_finish(driver: Driver) -> None:
    driver.run("SET job 1")
    driver.server.space.full = True

    assert error(driver, "redis.call('set', 'a', 1)").startswith("MISCONF")
    assert error(driver, "#!lua\nreturn 1").startswith("MISCONF")
    assert run(driver, "#!lua flags=allow-oom\nreturn redis.call('incr', 'a')") == 1
    assert run(driver, "redis.call('del', 'job') return redis.call('incr', 'a')") == 2


@pytest.mark.parametrize(
    ("setting", "address", "sign_in", "refusal"),
    [
        ("authenticated", b"127.0.0.1:9", "PING", ""),
        ("authenticated", b"192.0.2.1:9", "AUTH u secret", ""),
        ("authenticated", b"192.0.2.1:9", "PING", "--enable-scripts yes"),
        ("authenticated", b"192.0.2.1:9", "AUTH default any", "--enable-scripts yes"),
        ("yes", b"192.0.2.1:9", "PING", ""),
        ("no", b"127.0.0.1:9", "AUTH u secret", "--enable-scripts no"),
    ],
)
def test_only_trusted_clients_run_lua_but_all_use_a_lock(
    driver: Driver, setting: str, address: bytes, sign_in: str, refusal: str
) -> None:
    sha1 = driver.run("SCRIPT LOAD 'return 1'")
    driver.run([b"FUNCTION", b"LOAD", LIBRARY])
    dump = driver.run("FUNCTION DUMP")
    driver.script(f"ACL SETUSER u on >secret +@all ~*\nSET lock token\n{sign_in}")
    driver.settings.enable_scripts, driver.client.address = setting, address

    for request in (
        [b"EVAL", b"return 2", b"0"],
        [b"EVALSHA", sha1, b"0"],
        [b"SCRIPT", b"LOAD", b"return 3"],
        [b"FCALL", b"f", b"0"],
        [b"FUNCTION", b"LOAD", b"REPLACE", LIBRARY],
        [b"FUNCTION", b"RESTORE", dump, b"FLUSH"],
    ):
        answer = driver.run(request)
        assert isinstance(answer, Error) == bool(refusal)
        assert not refusal or refusal.encode() in answer.text
    release = driver.run([b"SCRIPT", b"LOAD", Lock.LUA_RELEASE_SCRIPT.encode()])
    assert driver.run([b"EVALSHA", release, b"1", b"lock", b"token"]) == 1


def test_generated_scripts_do_not_displace_used_or_loaded_ones(driver: Driver) -> None:
    loaded = driver.run("SCRIPT LOAD 'return 0'")
    for number in range(1, scripts.EVALUATED_MAX + 10):
        driver.now_ms += 1
        run(driver, f"return {number}")
        run(driver, "return 1")

    stored = driver.keyspace.scripts.by_sha1
    assert len(stored) == scripts.EVALUATED_MAX + 1
    assert {loaded, scripts.sha1_of(b"return 1")} < set(stored)
    assert scripts.sha1_of(b"return 2") not in stored


def test_libraries_are_restored_all_or_none(driver: Driver) -> None:
    driver.run([b"FUNCTION", b"LOAD", LIBRARY])
    dump = driver.run("FUNCTION DUMP")
    restore = [b"FUNCTION", b"RESTORE", dump]
    assert driver.error(restore) == "ERR Library l already exists"
    assert driver.run([*restore, b"REPLACE"]) == OK
    assert "checksum" in driver.error([*restore[:2], dump.replace(b"1", b"2")])

    driver.run("FUNCTION FLUSH")
    driver.run(
        [b"FUNCTION", b"LOAD", LIBRARY.replace(b"=l", b"=m").replace(b"1", b"2")]
    )
    assert driver.error([*restore, b"REPLACE"]) == "ERR Function f already exists"
    assert driver.run("FCALL f 0") == 2
    assert driver.run([*restore, b"FLUSH"]) == OK
    assert driver.run("FCALL f 0") == 1


def test_the_cache_shrinks_while_a_script_waits_for_loads(driver: Driver) -> None:
    driver.settings.stream_node_max_entries = 1
    driver.script("XADD cold * f v\nXADD warm * f v\n" * 2)
    driver.chill(b"cold")
    warm = driver.keyspace.stream(0, b"warm")
    warm.seal()
    driver.keyspace.ledger.cache.stored(warm.nodes[:1])
    driver.settings.cache_max_bytes = 0
    driver.server.statistics.clock_ns = lambda: len(driver.server.loaded) * 10**7

    run(driver, "redis.call('xrange', 'cold', '-', '+') redis.call('ping')")

    assert not warm.nodes[0].resident


def test_a_call_is_timed_without_the_loop_before_it(driver: Driver) -> None:
    statistics = driver.server.statistics
    statistics.clock_ns = iter(range(0, 10**15, 1_000_000)).__next__
    driver.script("CONFIG SET slowlog-log-slower-than 1000")

    run(
        driver,
        "for i = 1, 1e6 do end redis.call('get', 'a') redis.pcall('lpop', 1, 'x')",
    )

    calls = {c.name: (c.count, c.ns, c.failed) for c in statistics.used()}
    assert calls == {b"get": (1, 1_000_000, 0), b"lpop": (1, 1_000_000, 1)}
    assert [entry[3][0] for entry in driver.show("SLOWLOG GET")] == ["lpop", "get"]


def test_a_logged_text_cannot_forge_a_line(driver: Driver) -> None:
    run(driver, r"redis.log(redis.LOG_WARNING, 'a\nb', 1.5)")
    assert driver.server.logged == [(3, r"'a\nb 1.5'")]
