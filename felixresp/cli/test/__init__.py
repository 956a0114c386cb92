"""``felixresp test``: run a command beside a temporary server."""
