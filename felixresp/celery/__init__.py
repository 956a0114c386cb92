"""Celery's broker URLs felixresp:// and felixresps://, which this import registers.

docs/guides/celery.md is the guide.
"""

from felixresp.system.extras import install_hint

try:
    from celery.signals import worker_init
    from kombu.transport import TRANSPORT_ALIASES
    from redis import Redis  # noqa: F401  # Without it kombu fails obscurely.

    from felixresp.celery.kombu_check import check_kombu
except ModuleNotFoundError as error:
    msg = f"felixresp.celery needs {error.name}: {install_hint('celery')}"
    raise ModuleNotFoundError(msg, name=error.name) from None

from felixresp.celery.defaults import configure
from felixresp.celery.worker import prepare_worker

__all__ = ["configure"]

check_kombu()
# kombu has no entry point for transports.
TRANSPORT_ALIASES["felixresp"] = "felixresp.celery.transport:Transport"
TRANSPORT_ALIASES["felixresps"] = "felixresp.celery.transport:TLSTransport"
worker_init.connect(prepare_worker)
