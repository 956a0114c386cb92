"""``felixresp dead``: list, show, redrive and discard dead letters."""
