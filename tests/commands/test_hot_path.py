"""The commands of a job stay in code that mypyc compiles, whoever the user is."""

import sys
from pathlib import Path

import pytest

import felixresp
from felixresp.protocol.encoder import encode
from felixresp.storage.formats.codec import encode_changes
from tests.commands.driver import Driver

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


@pytest.mark.parametrize("user", USERS)
@pytest.mark.parametrize("job", JOBS)
def test_a_job_enters_no_interpreted_function(job, user):
    driver, entered = Driver(), set()
    driver.script(SETUP.format(rules=USERS[user]))
    assert driver.client.user.name == b"app"

    def note(frame, event, _):
        if event == "call":
            entered.add((frame.f_code.co_filename, frame.f_code.co_qualname))

    def run_job(id_):
        for line in JOBS[job].replace("{id}", id_).strip().splitlines():
            request = line.encode().split()
            assert not encode(driver.run(request), 2).startswith(b"-")
            encode_changes(driver.changes)

    run_job("1-0")  # It creates the stream, and fills the caches.
    sys.setprofile(note)
    try:
        run_job("2-0")
    finally:
        sys.setprofile(None)

    # "<string>" is what a dataclass or a named tuple generates.
    ours = {each for each in entered if each[0].startswith((str(PACKAGE), "<string>"))}
    compiled = compiled_files()
    twins = {"pack_id"}  # Only the Python twins of native.c call it here.
    assert {name for file, name in ours if file not in compiled} <= twins
