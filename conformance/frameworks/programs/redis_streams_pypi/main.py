"""redis-streams (PyPI): Producer + Consumer (pending first) + Monitor that moves a dead
consumer's items."""

import sys
import time
import uuid

from harness import LIMIT, URL, N
from redis import Redis
from redis_streams.consumer import Consumer
from redis_streams.monitor import Monitor
from redis_streams.producer import Producer

r = Redis.from_url(URL, decode_responses=True)
S = "rs:" + uuid.uuid4().hex[:8]
kw = {"redis_conn": r, "stream": S, "consumer_group": "g"}
# Creates the group.
Consumer(consumer_id="boot", batch_size=1, max_wait_time_ms=1, poll_time_ms=1, **kw)
p = Producer(r, S, maxlen=10000)
for i in range(N):
    p.add({"i": i})
dead = Consumer(
    consumer_id="dead",
    batch_size=5,
    max_wait_time_ms=500,
    poll_time_ms=50,
    cleanup_on_exit=False,
    **kw,
)
assert len(dead.get_items()) == 5
seen = []
c = Consumer(
    consumer_id="live",
    batch_size=10,
    max_wait_time_ms=300,
    poll_time_ms=50,
    cleanup_on_exit=False,
    **kw,
)
mon = Monitor(
    batch_size=10, min_wait_time_ms=0, idle_time_ms_warning_threshold=600, **kw
)
end = time.time() + LIMIT
while len(seen) < N and time.time() < end:
    for m in c.get_items():
        seen.append(int(m.content["i"]))
        c.remove_item_from_consumer_group(m.msgid)
    mon.collect_monitoring_data(auto_cleanup=True)
pend = r.xpending(S, "g")["pending"]
ok = sorted(seen) == list(range(N)) and pend == 0
print(f"redis_streams_pypi: {len(seen)} processed, pending={pend}, ok={ok}")
sys.exit(0 if ok else 1)
