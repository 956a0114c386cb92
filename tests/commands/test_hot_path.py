"""The commands of BullMQ's and RQ's jobs stay in code that mypyc compiles."""

import sys
from pathlib import Path

import felixresp
from felixresp.protocol.encoder import encode
from felixresp.storage.formats.codec import encode_changes
from tests.commands.driver import Driver

PACKAGE = Path(felixresp.__file__).parent
JOB = """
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


def compiled_files():
    names = (PACKAGE / "compiled.txt").read_text().split()
    return {str(PACKAGE.parent / name) for name in names}


def test_a_job_enters_no_interpreted_function():
    driver, entered = Driver(), set()
    requests = [line.encode().split() for line in JOB.strip().splitlines()]

    def note(frame, event, _):
        if event == "call":
            entered.add((frame.f_code.co_filename, frame.f_code.co_qualname))

    def run_job():
        for request in requests:
            assert not encode(driver.run(request), 2).startswith(b"-")
            encode_changes(driver.changes)

    run_job()  # It creates the stream, and fills the caches.
    sys.setprofile(note)
    try:
        run_job()
    finally:
        sys.setprofile(None)

    # "<string>" is what a dataclass or a named tuple generates.
    ours = {each for each in entered if each[0].startswith((str(PACKAGE), "<string>"))}
    compiled = compiled_files()
    twins = {"pack_id"}  # Only the Python twins of native.c call it here.
    assert {name for file, name in ours if file not in compiled} <= twins
