"""The waiting jobs that absorb a row with a unique value."""

from __future__ import annotations

import pytest

from .conftest import entries


@pytest.mark.parametrize(
    ("per", "tasks"), [(None, ["mail", "ship"]), ("queue", ["mail"])]
)
def test_another_task_absorbs_a_row_only_on_request(  # noqa: PLR0913, PLR0917
    app, shop, relay, reader, client, caplog, per, tasks
):
    mail, ship = (
        app.task(name=name)(lambda: None).using(unique="order-17", unique_per=per)
        for name in ("mail", "ship")
    )
    mail.enqueue()
    shop.commit(lambda c: [x.using(connection=c).prepare() for x in (mail, ship, ship)])

    assert (relay.move(reader), shop.rows) == (3, 0)
    assert [fields["task"] for fields in entries(client)] == tasks
    assert caplog.messages == []


def test_only_a_job_of_the_same_priority_absorbs_a_row(
    app, shop, relay, reader, client
):
    task = app.task(name="mail")(lambda: None).using(unique="order-17")
    task.enqueue()
    shop.commit(
        lambda c: [task.using(connection=c, priority=x).prepare() for x in (0, 50, 50)]
    )

    assert (relay.move(reader), shop.rows) == (3, 0)
    assert [fields.get("priority") for fields in entries(client)] == [None, "50"]
