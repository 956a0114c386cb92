"""Steps and joins: a job remembers named results, and can wait without a worker.

The job stays one entry. To wait, it is nacked with a delay; whoever ends the wait sends
XJOB RUN, and the task runs again from the top, past what its hash remembers.
"""
