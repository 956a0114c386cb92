"""The handle of an enqueued job, the search for its entry, and its name."""

from felixresp.tasks.job.job import Job
from felixresp.tasks.job.status import JobStatus

__all__ = ["Job", "JobStatus"]
