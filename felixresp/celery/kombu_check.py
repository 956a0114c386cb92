"""Check that the installed kombu has the private parts that the transport builds on."""

from __future__ import annotations

import inspect
import warnings

import kombu
from kombu.transport.redis import Channel

TESTED = "5.6", "5.7"  # As in setup.cfg.
_METHODS = {  # With their named parameters.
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

    A method that kombu no longer calls would lose tasks.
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


def _parameters(name: str) -> str | None:
    method = vars(Channel).get(name)
    return " ".join(inspect.getfullargspec(method).args[1:]) if method else None
