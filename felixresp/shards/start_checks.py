"""Settings that cannot work with shards, which are refused at the start."""

from __future__ import annotations

from typing import Final

from felixresp.config import InvalidSetting, Settings

_PORT_MAX: Final = 65535


def check_ports(settings: Settings, count: int) -> None:
    """Raise InvalidSetting unless ``count`` shards have a port each."""
    ports = range(settings.redirect_port, settings.redirect_port + count)
    needs = f"{count} shards listen at the ports {ports[0]} to {ports[-1]}"
    if settings.sentinel_port:
        msg = "Sentinel knows only one primary; leave out --sentinel-port or --shards"
    elif not settings.redirect_port:
        msg = "each shard needs a port; pass the first one as --redirect-port"
    elif ports[-1] > _PORT_MAX:
        msg = f"{needs}; pass a lower --redirect-port"
    elif settings.port in ports:
        msg = f"{needs}; pass another --port or --redirect-port"
    elif settings.tls_port in ports:
        msg = f"{needs}; pass another --tls-port or --redirect-port"
    else:
        return
    raise InvalidSetting(msg)
