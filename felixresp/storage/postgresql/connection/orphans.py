"""The statements that terminate the backends of dead and frozen processes.

Such a backend may hold its locks for good: between Parse and Sync it counts as active,
and no timeout of PostgreSQL applies. A server's backends are named after its schema and
ID, and are judged by its heartbeat. The others are judged by their own silence.
"""

from __future__ import annotations

from typing import Final

SUPERVISOR_NAME: Final = "felixresp-shards"
GROW_NAME: Final = "felixresp-grow"
_FORMAT_1_NAME: Final = "felixresp"  # All servers of that format share it.

# How long a client of PostgreSQL may be silent within a statement: BLOCKING_S if it
# holds a lock that servers wait for, and otherwise SENDING_S, as it may be sending a
# large value.
BLOCKING_S: Final = 5
SENDING_S: Final = 300


def _has_lock(condition: str = "true") -> str:
    return f"""pid in (
    select pid from pg_locks join pg_class c on c.oid = relation
    where relnamespace = to_regnamespace(current_schema()) and {condition})"""


def _is_silent(seconds: str) -> str:
    return f"now() - {seconds} * interval '1 s' >= state_change"


_TERMINATE: Final = """
select pg_terminate_backend(pid) from pg_stat_activity
where datname = current_database() and usename = session_user
"""
_IS_SERVER: Final = "starts_with(application_name, current_schema() || ' ')"
_IS_TOOL: Final = f"application_name in ('{SUPERVISOR_NAME}', '{GROW_NAME}')"
_BLOCKS_HEARTBEATS: Final = _has_lock("relname = 'node' and mode <> 'AccessShareLock'")
_BLOCKS_SERVERS: Final = _has_lock("relname in ('node', 'partition', 'machine')")
_IS_FROZEN: Final = f"""
state = 'active' and wait_event = 'ClientRead' and (
    {_IS_SERVER} and {_is_silent("$1")} and {_BLOCKS_HEARTBEATS}
    or {_IS_TOOL} and {_is_silent("$1")} and {_BLOCKS_SERVERS}
    or {_IS_TOOL} and {_is_silent("$2")})
"""
_SERVER_IS_DEAD: Final = f"""
{_IS_SERVER} and split_part(application_name, ' ', 2) <> $4
and now() - $5 * interval '1 s' >= coalesce(
    (select seen from node where id = split_part(application_name, ' ', 2)),
    backend_start)
"""
_FORMAT_1_SERVER_IS_DEAD: Final = f"""
application_name = '{_FORMAT_1_NAME}' and {_is_silent("$5")} and {_has_lock()}
"""

# Its parameters are BLOCKING_S and SENDING_S. It reads none of our tables, so no lock
# holds it up.
TERMINATE_FROZEN: Final = f"{_TERMINATE} and {_IS_FROZEN}"
# Its parameters are BLOCKING_S, SENDING_S, the abandoned backends' names, this server's
# ID, the seconds after which a server is dead, and whether to include servers of format
# 1.
TERMINATE_ORPHANS: Final = f"""{_TERMINATE} and (
    {_IS_FROZEN}
    or application_name = any($3::text[])
    or xact_start is not null and wait_event_type = 'Client'
        and ({_SERVER_IS_DEAD} or $6 and {_FORMAT_1_SERVER_IS_DEAD}))
"""
