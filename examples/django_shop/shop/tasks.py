from decimal import Decimal

import django

from shop.models import Order

if django.VERSION < (6, 0):
    from django_tasks import task
else:
    from django.tasks import task


@task(queue_name="invoices")
def write_invoice(order_id: int) -> str:
    order = Order.objects.get(id=order_id)
    return f"{order.customer} owes {sum(map(Decimal, order.prices))}"
