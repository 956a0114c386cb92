"""Connect a tool to its server, with the password that the environment has for it."""

from __future__ import annotations

import os

from felixresp.cli.secret_files import PASSWORD_FILE, secret_in
from felixresp.client.url import own_url
from felixresp.tools.queries.connection import Client

PASSWORD_VARIABLE = "FELIXRESP_PASSWORD"


def connect[C: Client](kind: type[C], url: str | None) -> C:
    """Connect to the URL, or else to the local server. In that server's container, its
    own variables have the password. Raises FatalError."""
    if url or PASSWORD_VARIABLE in os.environ:
        return kind(url or own_url(os.environ), PASSWORD_VARIABLE)

    variable, password = secret_in(os.environ, PASSWORD_FILE)
    source = variable if password else PASSWORD_VARIABLE
    return kind(own_url(os.environ), source, password)
