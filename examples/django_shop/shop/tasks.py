from decimal import Decimal

import django

if django.VERSION < (6, 0):
    from django_tasks import task
else:
    from django.tasks import task


@task(queue_name="invoices")
def write_invoice(customer: str, prices: list[str]) -> str:
    return f"{customer} owes {sum(map(Decimal, prices))}"
