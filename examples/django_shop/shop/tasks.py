from decimal import Decimal

from django.tasks import task

from felixresp.tasks import current_job
from shop.models import Order


@task(queue_name="invoices")
def price_line(price: str) -> str:
    """In a real shop this would ask a tax service."""
    return str(Decimal(price).quantize(Decimal("0.01")))


@task(queue_name="invoices")
def write_invoice(order_id: int) -> str:
    """Suspended, without a worker, until every line has its price."""
    order = Order.objects.get(id=order_id)
    calls = [price_line.prepare(price) for price in order.prices]
    lines = current_job().gather("lines", calls)
    return f"{order.customer} owes {sum(map(Decimal, lines))}"
