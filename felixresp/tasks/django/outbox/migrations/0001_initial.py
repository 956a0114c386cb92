"""Create the outbox's table."""

from typing import Any

from django.db import migrations

from felixresp.tasks.outbox.table import TABLE, outbox_sql


def create(_: object, editor: Any) -> None:
    editor.execute(outbox_sql(editor.connection.vendor))


def drop(_: object, editor: Any) -> None:
    editor.execute(f"DROP TABLE {TABLE}")


class Migration(migrations.Migration):  # type: ignore[misc]
    # MySQL cannot create a table within a transaction.
    operations = (migrations.RunPython(create, drop, atomic=False),)
