"""Write a suspended parent and its children as a task worker stores them."""

import json

from felixresp.client.step_format import SENT_BATCH, Parent, join_key, steps_key

JOB_ID = "own-parent"
STEP = "<i>resize"
WAITS = "waiting for resize: 2 of 3 have ended"
KEY, OUTCOMES = steps_key("albums", JOB_ID), join_key("albums", JOB_ID, STEP)


def suspended_parent(redis, count):
    """Return its ID and its children's. The first child is finished, the last is dead,
    and the others wait."""
    ask = redis.execute_command
    for stream in ("albums", "photos"):
        ask("XGROUP CREATE", stream, "workers", 0, "MKSTREAM")
    id_ = redis.xadd("albums", {"task": "album", "id": JOB_ID})
    ask("XPOLL", "albums", "workers", "w1")
    wait = "DELAY", 3_600_000, "REASON", WAITS, "SUSPEND"
    ask("XNACK", "albums", "workers", "SILENT", "IDS", 1, id_, *wait)
    with redis.pipeline(transaction=False) as pipeline:
        for at in range(count):
            parent = Parent("albums", JOB_ID, id_, STEP, at, count).text()
            fields = {"task": "resize", "id": f"child-{at}", "args": f"[{at}]"}
            pipeline.xadd("photos", fields | {"parent": parent})
        children = pipeline.execute()
    redis.xdel("photos", children[0])
    failure = "IDS", 1, children[-1], "REASON", "OSError: no such photo", "FORCE"
    ask("XNACK", "photos", "workers", "FATAL", *failure)
    fields = {
        "entry": id_,
        "progress": json.dumps({"done": "<b>half ü"}),
        "began:list": '{"kind":"step","at":1000}',
        "step:list": '{"return_value":"secret"}',
        f"began:{STEP}": json.dumps({"kind": "gather", "at": 2000, "count": count}),
    }
    for at in range(0, count, SENT_BATCH):
        batch = [["photos", child] for child in children[at : at + SENT_BATCH]]
        fields[f"sent:{STEP}:{at}"] = json.dumps(batch)
    redis.hset(KEY, mapping=fields)
    redis.hset(OUTCOMES, mapping={0: '{"return_value":1}', count - 1: '{"error":"x"}'})
    return id_, children
