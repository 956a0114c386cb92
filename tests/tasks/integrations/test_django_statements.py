"""Which SQL statements count as a write inside ``atomic()``."""

import pytest

from felixresp.tasks.django.statements import may_write


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT \"update\", `delete` FROM orders WHERE note = 'insert into'",
        "(select 1) union (select updated_at from orders)",
        "/* update\n */ -- delete\nSELECT 1",
        "WITH late AS (SELECT 1) SELECT * FROM late",
        "SELECT 1 FROM orders FOR\n  UPDATE",
        "SELECT 1 FROM orders FOR NO KEY UPDATE",
        "SET LOCAL statement_timeout = 5",
        'ROLLBACK TO SAVEPOINT "s1"',
    ],
)
def test_a_read(statement):
    assert not may_write(statement)


@pytest.mark.parametrize(
    "statement",
    [
        "insert into orders select 1",
        "/* SELECT */ TRUNCATE orders",
        "CALL settle(1)",
        "WITH gone AS (DELETE FROM orders RETURNING id) SELECT * FROM gone",
        "WITH late AS (SELECT '--') UPDATE orders SET paid = true",
        "SELECT * INTO archive FROM orders",
    ],
)
def test_a_write(statement):
    assert may_write(statement)
