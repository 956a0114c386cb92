"""Keep a queue on the server as the running code declares it.

Workers that declare the same limits, schedules and partitions are one *release*. For
each queue, tasks/worker/reconcile_loop.py takes a release through these steps:

1. Recorded. Its first worker checks the queue's name (names.py), and writes down what
   the release declares (members.py), so that others can revert it later.
2. Begun. That worker stores the limits (settings.py) and the schedules (schedules.py),
   and only then takes the release's lease.
3. Running. Each worker checks in once a second. The holder renews the lease; the others
   read it, and take it over if the holder is late.
4. Reconciled. In each *pass* (reconciler.py) the holder restores missing schedules and
   finds jobs in other partitions (streams.py). The newest release also removes the
   schedules that no running one declares.
5. Settled, once it is the only release and a pass finds nothing to do. A worker of many
   queues then makes fewer passes (intervals.py), until one finds a change.
6. Ended. Its lease expires. Three seconds later the newest running release reverts its
   limits, and deletes its record.

docs/guides/deploys.md has the rules, and docs/reference/job-format.md the keys.
"""
