"""The commands of a job stay in code that mypyc compiles, whoever the user is."""

import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

import felixresp
from felixresp.protocol.encoder import encode
from felixresp.storage.formats.codec import encode_changes
from felixresp.system.gil import SLICE
from tests.commands.driver import Driver

pytestmark = pytest.mark.slow(everywhere=True)

PACKAGE = Path(felixresp.__file__).parent
BULLMQ_AND_RQ = """
INCR id
HMSET job name mail data {}
XADD events MAXLEN ~ 10000 * event added
XTRIM events MAXLEN ~ 10000
LPUSH wait job
ZADD marker 0 0
ZRANGEBYSCORE delayed 0 7365432109876543 LIMIT 0 1000
RPOPLPUSH wait active
SET lock token PX 30000
HINCRBY job attempts 1
HMGET job name none
HGETALL job
SMEMBERS dependents
WATCH dependents
MULTI
HSET job status finished
EXPIRE job 500
PERSIST job
ZADD finished 1798000000 job
ZREM finished job
SADD workers one
SREM workers one
LREM active -1 job
EXEC
DEL job lock
"""
ONE_STREAM = """
XADD q:high {id} job mail
XREADGROUP GROUP workers ann COUNT 1 BLOCK 10 STREAMS q:high >
XACK q:high workers {id}
XADD q:low * job mail
"""
SEVERAL_STREAMS = """
XADD q:high {id} job mail
XADD q:low {id} job mail
XREADGROUP GROUP workers ann COUNT 1 BLOCK 10 STREAMS q:high q:held q:low > > >
XACK q:high workers {id}
XACK q:low workers {id}
XREADGROUP GROUP workers ann STREAMS q:high q:low > >
XREAD COUNT 1 STREAMS q:high q:low 0 0
"""
RECOVERY_LOOP = """
XAUTOCLAIM q:held workers ann 600000 0-0 COUNT 100
XPENDING q:held workers
XPENDING q:held workers - + 100
XPENDING q:held workers - + 100 bob
XPENDING q:held workers IDLE 600000 - + 100
XCLAIM q:held workers ann 600000 1-0
XREADGROUP GROUP workers ann STREAMS q:held >
"""
SCRIPT = """
EVAL redis.call('SET',KEYS[1],1,'PX',9);redis.call('DEL',KEYS[1],'job') 1 lock
"""
JOBS = {
    "BullMQ and RQ": BULLMQ_AND_RQ,
    "one stream": ONE_STREAM,
    "several streams": SEVERAL_STREAMS,
    "recovery loop": RECOVERY_LOOP,
    "script": SCRIPT,
}
USERS = {
    "unrestricted": "~* +@all",
    "key patterns": "~lock ~q:* ~j*b ~[a-z]* +@all -@dangerous",
    "group rules": "%RW~* group:q:*/workers +@all",
    "selector": "~other +@all (~?* +@all)",
}
SETUP = """
XGROUP CREATE q:high workers 0 MKSTREAM
XGROUP CREATE q:low workers 0 MKSTREAM
XGROUP CREATE q:held workers 0 MKSTREAM
XADD q:held 1-0 job mail
XREADGROUP GROUP workers bob STREAMS q:held >
ACL SETUSER app on >secret {rules}
AUTH app secret
"""


def compiled_files():
    names = (PACKAGE / "compiled.txt").read_text().split()
    return {str(PACKAGE.parent / name) for name in names}


@contextmanager
def interpreted_calls():
    """Collect the names of our functions that are entered and not compiled."""
    names, compiled = [], compiled_files()

    def note(frame, event, _):
        file = frame.f_code.co_filename
        # "<string>" is what a dataclass or a named tuple generates.
        is_ours = file.startswith((str(PACKAGE), "<string>"))
        if event == "call" and is_ours and file not in compiled:
            names.append(frame.f_code.co_qualname)

    sys.setprofile(note)
    try:
        yield names
    finally:
        sys.setprofile(None)


@pytest.mark.parametrize("user", USERS)
@pytest.mark.parametrize("job", JOBS)
def test_a_job_enters_no_interpreted_function(job, user):
    driver = Driver()
    driver.script(SETUP.format(rules=USERS[user]))
    assert driver.client.user.name == b"app"

    def run_job(id_):
        for line in JOBS[job].replace("{id}", id_).strip().splitlines():
            assert not encode(driver.run(line.encode().split()), 2).startswith(b"-")
            encode_changes(driver.changes)

    run_job("1-0")  # It creates the stream, and fills the caches.
    with interpreted_calls() as names:
        run_job("2-0")

    twins = {"pack_id"}  # Only the Python twins of native.c call it here.
    assert set(names) <= twins


@pytest.mark.parametrize(
    "line",
    [
        "KEYS *:none",
        "SCAN 0 MATCH *:none COUNT 9999",
        "SSCAN set 0 MATCH *:none COUNT 9999",
        "XPENDING q g - + 9999",
        "XPENDING q g IDLE 600000 - + 1 ann",
        "XAUTOCLAIM q g bob 600000 0-0 COUNT 9999",
        pytest.param("MSET" + " key value" * 300, id="permissions for many keys"),
    ],
)
def test_a_long_command_lets_the_heartbeat_thread_run(line):
    """Only the interpreter hands over the GIL."""
    driver = Driver()
    driver.script(SETUP.format(rules=USERS["key patterns"] + " +keys"))
    driver.run("XGROUP CREATE q g 0 MKSTREAM")
    for number in range(3 * SLICE):
        driver.run([b"SET", b"key:%d" % number, b"1"])
        driver.run([b"SADD", b"set", b"member:%d" % number])
        driver.run(b"XADD q * job mail".split())
        driver.run(b"XREADGROUP GROUP g ann STREAMS q >".split())

    with interpreted_calls() as names:
        driver.run(line)

    assert names.count("let_threads_run") + names.count("in_slices") >= 3


def test_a_long_transaction_lets_the_heartbeat_thread_run():
    driver = Driver()
    driver.script(SETUP.format(rules=USERS["key patterns"]))
    driver.run("MULTI")
    for _ in range(3 * SLICE):
        driver.run(b"SET key value".split())

    with interpreted_calls() as names:
        driver.run("EXEC")

    assert names.count("let_threads_run") >= 3
