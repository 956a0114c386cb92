"""A connection keeps its plans, so those made for empty tables must suit full ones."""

import json

import pytest

from felixresp.storage.postgresql import schema
from felixresp.storage.postgresql.checkpoint import record_reads, record_table
from felixresp.storage.postgresql.standby import snapshot
from tests.storage.postgresql.harness import on_link

KEYS = "array[int8send(7), int8send(8)]"
ARGUMENTS = {
    record_reads.GET: f"('values', {KEYS})",
    record_reads.GET_STATE: "",
    record_reads.FETCH: r"('values', '', '\xff', 10)",
    record_reads._UNDER: rf"('values', {KEYS}, '\xff')",
    record_reads._PARTS: "",
    record_reads._FRAMES: "(1)",
    record_table._EXTENTS: rf"({KEYS}, '\xff')",
    record_table._DELETE: f"(array['values', 'values'], {KEYS})",
    record_table._SWEEP: rf"(array['values'], {KEYS}, array['\xff'::bytea], 2)",
    record_table._CUT: "(3, 0, '')",
    snapshot._HEAD: "(5)",
    schema._IDENTITY: "",
}
NO_AUTOVACUUM = """
alter table record set (autovacuum_enabled = off);
alter table frame set (autovacuum_enabled = off)
"""
FILL = """
insert into frame select 0, n, repeat('x', 300)::bytea from generate_series(1, 5000) n;
insert into record select 0, 'values', int8send(seq), data from frame
"""
PAGES_MAX = 100  # Each table has over 200.


@pytest.mark.parametrize("upkeep", ["select from", "vacuum", "vacuum analyze"])
def test_no_statement_reads_a_table_that_has_grown(database, upkeep):
    async def count_pages(link):
        await schema.make_tables(link)
        await link.execute(NO_AUTOVACUUM)
        await link.execute(f"{upkeep} record, frame")
        calls = {}
        for number, (statement, arguments) in enumerate(ARGUMENTS.items()):
            await link.execute(f"prepare s{number} as {statement}")
            calls[statement] = f"execute s{number} {arguments};"
            await link.execute(calls[statement] * 7)  # The sixth plan may be kept.
        await link.execute(FILL)
        pages = {}
        for statement, call in calls.items():
            rows = await link.fetch(f"explain (analyze, buffers, format json) {call}")
            plan = json.loads(rows[0][0])[0]["Plan"]
            pages[statement] = plan["Shared Hit Blocks"] + plan["Shared Read Blocks"]
        return pages

    pages = on_link(database, count_pages)

    assert {text: count for text, count in pages.items() if count > PAGES_MAX} == {}
