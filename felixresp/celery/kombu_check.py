"""Check that kombu and Celery have the private parts that this package builds on."""

from __future__ import annotations

import dis
import inspect
import warnings
from collections.abc import Iterator
from types import CodeType
from typing import Any

import billiard.pool
import billiard.process
import celery
import kombu
from kombu.transport.redis import Channel

TESTED = "5.6", "5.7"  # As in setup.cfg.
# The methods of kombu's Channel that transport.py overrides or calls, with their named
# parameters.
_METHODS = {
    "_brpop_read": "",
    "_brpop_start": "timeout",
    "_connparams": "asynchronous",
    "_get": "queue",
    "_has_queue": "queue",
    "_new_queue": "queue auto_delete",
    "_purge": "queue",
    "_put": "queue message",
    "_queue_bind": "exchange routing_key pattern queue",
    "_restore": "message leftmost",
    "_size": "queue",
}
_ATTRIBUTES = "_closing _fanout_queues _get_message_priority _in_poll _queue_cycle"


def check_kombu() -> None:
    """Raise ImportError if kombu has changed, and warn if it is not tested.

    If kombu no longer called a method that transport.py overrides, tasks would be lost.
    """
    known = {*dir(Channel), *Channel.__init__.__code__.co_names}
    changed = [name for name in _ATTRIBUTES.split() if name not in known]
    changed += [name for name in _METHODS if _parameters(name) != _METHODS[name]]

    remedy = f"install a release that is tested: pip install 'kombu=={TESTED[-1]}.*'"
    if changed:
        msg = (
            f"felixresp:// cannot work with kombu {kombu.__version__}, whose Redis"
            f" transport has changed in {', '.join(changed)}; {remedy}"
        )
        raise ImportError(msg)
    if ".".join(kombu.__version__.split(".")[:2]) not in TESTED:
        msg = f"felixresp:// is not tested with kombu {kombu.__version__}; {remedy}"
        warnings.warn(msg, RuntimeWarning, stacklevel=2)


def check_prefork(pool: Any) -> bool:
    """Tell whether a running prefork pool has the private parts that pools.py uses, and
    warn if not.

    A missing part is no error: without the workaround a task may run twice, but none is
    lost.
    """
    inner = getattr(pool, "_pool", None)
    # Each object or class, with the attributes that it must have, or that its methods
    # must set on jobs and processes.
    setters = (
        (inner, "_active_writers _busy_workers _cache _flush_writer _write_to _writer"),
        (billiard.pool.ApplyResult, "_accept_callback"),
        (billiard.pool.Worker, "inqW_fd"),
        (billiard.process.BaseProcess, "_is_alive"),
    )

    changed: list[str] = []
    if inner is None:
        changed.append("_pool")
    else:
        for setter, names in setters:
            changed += sorted(set(names.split()) - _defined_by(setter))

    if changed:
        msg = (
            f"the prefork pool of Celery {celery.__version__} with billiard"
            f" {billiard.__version__} has changed in {', '.join(changed)}, so running"
            " tasks may run again after a shutdown or a reconnect; install a release"
            f" that is tested: pip install 'celery=={TESTED[-1]}.*'"
        )
        warnings.warn(msg, RuntimeWarning, stacklevel=2)
    return not changed


def _defined_by(setter: object) -> set[str]:
    """Return the attributes of an object or a class, and those that its methods set."""
    names = set(dir(setter))
    for base in inspect.getmro(setter if isinstance(setter, type) else type(setter)):
        for method in filter(inspect.isfunction, vars(base).values()):
            if code := getattr(inspect.unwrap(method), "__code__", None):
                names.update(_assigned_in(code))
    return names


def _assigned_in(code: CodeType) -> Iterator[str]:
    for instruction in dis.get_instructions(code):
        if instruction.opname == "STORE_ATTR":
            yield instruction.argval
    for nested in filter(inspect.iscode, code.co_consts):
        yield from _assigned_in(nested)


def _parameters(name: str) -> str | None:
    method = vars(Channel).get(name)
    return " ".join(inspect.getfullargspec(method).args[1:]) if method else None
