"""walrus ConsumerGroup: 2 streams, 2 consumers (threads), a claim of 5 abandoned
messages, stream admin calls."""

import sys
import threading
import time
import uuid

from harness import LIMIT, URL, N
from walrus import Database

tag = uuid.uuid4().hex[:8]
s1, s2 = f"wa{tag}a", f"wa{tag}b"
db = Database.from_url(URL)
cg = db.consumer_group("g", [s1, s2])
cg.create()  # EXISTS + XADD 0-1 + XDEL + XGROUP CREATE
cg.set_id("$")  # XGROUP SETID
for i in range(N):
    db.Stream((s1, s2)[i % 2]).add({"i": i}, maxlen=10000)
assert len(db.Stream(s1)) + len(db.Stream(s2)) == N
lost = cg.consumer("dead").streams[s1].read(count=5)  # delivered, never acked
assert len(lost) == 5
seen: list[int] = []
mu = threading.Lock()
stop = threading.Event()


def run(name: str) -> None:
    c = Database.from_url(URL).consumer_group("g", [s1, s2], consumer=name)
    while not stop.is_set():
        for key, msgs in c.read(count=10, block=200):
            for mid, d in msgs:
                with mu:
                    seen.append(int(d[b"i"]))
                c.streams[key.decode()].ack(mid)


ts = [threading.Thread(target=run, args=(f"c{k}",)) for k in range(2)]
for t in ts:
    t.start()
end = time.time() + LIMIT
while len(seen) < N - 5 and time.time() < end:
    time.sleep(0.05)
st = cg.consumer("rescuer").streams[s1]
pend = st.pending(count=100)
assert len(pend) == 5, pend
ids = [p["message_id"] for p in pend]
got = st.claim(*ids[:2], min_idle_time=0)
got += st.autoclaim("rescuer", 0, count=10)[1]
uniq = {m[0]: m for m in got}
for mid, d in uniq.values():
    seen.append(int(d[b"i"]))
    st.ack(mid)
stop.set()
for t in ts:
    t.join()
assert cg.streams[s1].pending() == []
info = db.Stream(s1).info()
assert len(db.Stream(s1).groups_info()) == 1
assert len(st.consumers_info()) >= 2
st.delete_consumer("dead")
first = next(iter(db.Stream(s1)))
db.Stream(s1).trim(10, approximate=False)
cg.destroy()
db.delete(s1, s2)
ok = sorted(seen) == list(range(N))
print(f"walrus: {len(seen)} processed, {len(set(seen))} distinct, ok={ok}")
sys.exit(0 if ok else 1)
