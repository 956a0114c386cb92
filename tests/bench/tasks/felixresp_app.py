"""felixresp's empty task: see compare.py."""

import probe

from felixresp.tasks import App

app = App(probe.URL)
job = app.task(probe.job)

if __name__ == "__main__":
    probe.produce(job.enqueue)
