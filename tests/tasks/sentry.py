"""A client of Sentry's SDK that keeps its events and sends nothing."""

from __future__ import annotations

import sentry_sdk


class _NoTransport(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        pass


def recording_client(record, **options):
    """Calls ``record`` with each event. Use it in ``with``, which ends its threads:
    they draw random numbers, which fails Hypothesis's tests."""
    return sentry_sdk.Client(
        before_send=lambda event, _: record(event),
        transport=_NoTransport(),  # Without one, closing the client does nothing.
        default_integrations=False,
        **options,
    )
