"""The settings that limit a script."""

from __future__ import annotations

import resource
from itertools import count
from pathlib import Path

import pytest
from redis.exceptions import ResponseError

from felixresp.config import MiB, Settings
from felixresp.server.config_files.settings_file import SettingsFile
from felixresp.system.memory import system_bytes, usable_bytes
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore
from tests.support.needs import needs
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire


def test_by_default_a_script_may_take_days() -> None:
    with RunningServer(MemoryStore(Settings())) as running:
        running.server.statistics.clock_ns = count(0, 10**13).__next__
        text = "for _ = 1, 100 do redis.call('incr', 'n') end return 1"
        assert running.connect().call("EVAL", text, 0) == 1


def test_writes_that_change_nothing_take_no_memory() -> None:
    with RunningServer(MemoryStore(Settings()), script_max_memory=MiB) as running:
        client = running.connect()
        text = "for _ = 1, 20 do redis.call(ARGV[1], string.rep('k', 1e5), 1) end"
        assert client.call("EVAL", text, 0, "srem") is None
        for name in ("set", "publish"):
            with pytest.raises(ResponseError, match="script-max-memory"):
                client.call("EVAL", text, 0, name)


def test_the_keys_that_a_deletion_names_take_no_memory() -> None:
    """BullMQ names six for each job."""
    with RunningServer(MemoryStore(Settings()), script_max_memory=MiB) as running:
        client = running.connect()
        client.call_many([["SET", number, 1] for number in range(1, 21)])
        text = "for n = 1, 20 do redis.call('del', n, string.rep('k', 1e5)) end"
        client.call("EVAL", text, 0)
        assert client.call("DBSIZE") == 0


def test_a_script_is_ended_while_a_large_reply_is_copied_into_lua() -> None:
    """With similar strings that takes minutes. Here each clock reading takes 1 ms."""
    with RunningServer(MemoryStore(Settings()), script_time_limit_ms=2000) as running:
        client = running.connect()
        client.call("RPUSH", "q", *range(5000))
        running.server.statistics.clock_ns = count(0, 10**6).__next__
        text = "return #redis.call('lrange', 'q', 0, ARGV[1])"
        assert client.call("EVAL", text, 0, 299) == 300
        with pytest.raises(ResponseError, match="script-time-limit-ms"):
            client.call("EVAL", text, 0, -1)


@pytest.mark.parametrize(
    ("groups", "files", "wanted_mib"),
    [
        ("0::/", {"memory.max": 64 * MiB}, 64),
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": 32 * MiB}, 32),
        ("4:memory:/docker/1\n0::/", {"memory/memory.limit_in_bytes": 48 * MiB}, 48),
        ("0::/", {"memory.max": "max"}, None),
        ("", {}, None),
    ],
    ids=["container", "systemd slice", "version 1", "no limit", "no control group"],
)
def test_the_usable_memory_is_the_lowest_limit(
    tmp_path: Path, groups: str, files: dict[str, object], wanted_mib: int | None
) -> None:
    texts = {f"sys/fs/cgroup/{name}": f"{value}\n" for name, value in files.items()}
    for name, text in {"proc/self/cgroup": groups, **texts}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    wanted = system_bytes() if wanted_mib is None else wanted_mib * MiB
    assert usable_bytes(tmp_path) == wanted


@pytest.mark.slow
@needs("prlimit")
def test_the_default_memory_limit_follows_that_of_the_process(tmp_path: Path) -> None:
    hard = resource.getrlimit(resource.RLIMIT_DATA)[1]
    limit = "prlimit", f"--data={400 * MiB}:{hard}"
    text = "local t = {} for n = 1, ARGV[1] do t[n] = n .. string.rep('x', 2^20) end"
    with (
        ServerProcess.start(tmp_path, wrapper=limit) as server,
        Wire(server.port) as client,
    ):
        client.call("EVAL", text, 0, 30)
        with pytest.raises(ResponseError, match="script-max-memory"):
            client.call("EVAL", text, 0, 250)


@pytest.mark.slow
@pytest.mark.parametrize("order", [1, -1], ids=["old to new", "new to old"])
def test_an_upgrade_keeps_limits_that_were_set_at_run_time(
    tmp_path: Path, database: str, order: int
) -> None:
    names = "script-time-limit-ms", "script-max-memory"
    old_defaults = f"--{names[0]}=5000", f"--{names[1]}=256mb"
    flags, next_flags = (old_defaults, ())[::order]
    with (
        ServerProcess.start(tmp_path, *store_flags(database), *flags) as first,
        Wire(first.port) as client,
    ):
        client.call("CONFIG", "SET", names[0], 60_000, names[1], 2**30)
        first.terminate()

    with (
        ServerProcess.start(tmp_path, *store_flags(database), *next_flags) as second,
        Wire(second.port) as client,
    ):
        assert client.call("CONFIG", "GET", *names)[1::2] == [b"60000", b"%d" % 2**30]


def test_lua_time_limit_is_another_name_of_the_threshold(tmp_path: Path) -> None:
    file = tmp_path / "redis.conf"
    file.write_text("lua-time-limit 7\n")
    names = "busy-reply-threshold", "lua-time-limit"
    with (
        ServerProcess.start(tmp_path / "data", file=file) as server,
        Wire(server.port) as client,
    ):
        assert client.call("CONFIG", "GET", *names)[1::2] == [b"7", b"7"]
        client.call_many([["CONFIG", "SET", names[1], 8], ["CONFIG", "REWRITE"]])
    assert file.read_text() == "busy-reply-threshold 8\n"

    settings = Settings()
    SettingsFile(settings).read(str(file), b"lua-time-limit -1\n")
    assert settings.busy_reply_threshold == 0
