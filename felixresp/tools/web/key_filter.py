"""The key of jobs that a request names. The parameter ``key`` is the queue's name.

Links and hidden fields have ``job_key``, which is encoded as a name. An input sends
``typed_key``, which is taken as it is. Spaces are part of a key.
"""

from __future__ import annotations

from felixresp.tools.web.visit import Visit

KEY_FIELDS = "job_key", "typed_key"


def read_key(visit: Visit) -> bytes | None:
    return visit.text("typed_key").encode() or visit.name("job_key") or None


def has_empty_key(visit: Visit) -> bool:
    """Tell whether the filter is given but empty, so that a change would take all."""
    is_given = any(field in visit.values for field in KEY_FIELDS)
    return is_given and read_key(visit) is None
