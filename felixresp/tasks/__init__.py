"""Typed tasks: define a function, enqueue a call, read its result.

docs/guides/tasks.md is the guide, and docs/reference/job-format.md describes what is
on the server.
"""

from importlib.util import find_spec

from felixresp.system.extras import install_hint

if not (find_spec("pydantic") and find_spec("redis")):
    _MSG = f"felixresp.tasks needs pydantic and redis-py: {install_hint('tasks')}"
    raise ImportError(_MSG)

from felixresp.tasks.app import App
from felixresp.tasks.errors import (
    ChildFailed,
    JobCancelled,
    JobFailed,
    QueueFull,
    ResultExpired,
    Retry,
    SerializationError,
    StepError,
    Suspended,
    TaskTimeout,
    WorkerLost,
)
from felixresp.tasks.job import Job, JobStatus
from felixresp.tasks.key import Key, KeyStatus
from felixresp.tasks.message import Message, TaskContext, current_job
from felixresp.tasks.outbox.table import outbox_sql
from felixresp.tasks.retries import Backoff
from felixresp.tasks.task import Call, Task

__all__ = [
    "App",
    "Backoff",
    "Call",
    "ChildFailed",
    "Job",
    "JobCancelled",
    "JobFailed",
    "JobStatus",
    "Key",
    "KeyStatus",
    "Message",
    "QueueFull",
    "ResultExpired",
    "Retry",
    "SerializationError",
    "StepError",
    "Suspended",
    "Task",
    "TaskContext",
    "TaskTimeout",
    "WorkerLost",
    "current_job",
    "outbox_sql",
]
