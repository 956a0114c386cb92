"""Steps and joins: a job remembers named results, and can wait without a worker.

The job stays one entry. Each run starts the task from the top, and goes like this:

1. Load. The first step reads the job's hash (memory.py). Each write to it also extends
   the claim, and the run ends if that is lost.
2. Replay. A step that has a field ``step:NAME`` returns that result, or raises that
   failure, without calling its function (stored.py).
3. Run. A new step calls its function and stores the result; the first to be stored
   wins. A failure is stored only once the task has handled it, or a cleanup waits for
   it and no retry follows (failures/). No new step follows an undo that the run has
   skipped (undos.py).
4. Wait. A sleep or a wait for a signal stores its deadline (waits.py), and a join
   enqueues its children (join.py). Each raises Suspended until it is over.
5. Suspend. ``Memory.suspend`` nacks the job with a delay, which costs no attempt. If
   the hash's counter ``wakes`` has changed since the load, the job runs again at once.
6. Wake. The delay ends, or a signal or the last child raises ``wakes`` and sends
   XJOB RUN (client/waking.py). The next run begins at 1.
7. End. The ack deletes the hash. A retry or a dead letter keeps it, so the next attempt
   replays the steps that have ended.
"""
