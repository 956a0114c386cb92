import json

from django.db import transaction
from django.http import JsonResponse
from django.urls import path
from django.views.decorators.http import require_GET, require_POST

from shop.models import Order
from shop.tasks import write_invoice


@require_POST
def create_invoice(request):
    data = json.loads(request.body)
    with transaction.atomic():  # The order and its job are stored both, or neither.
        order = Order.objects.create(customer=data["customer"], prices=data["prices"])
        result = write_invoice.enqueue(order.id)
    return JsonResponse({"id": result.id}, status=202)


@require_GET
def read_invoice(_request, job_id):
    result = write_invoice.get_result(job_id)
    invoice = result.return_value if result.status == "SUCCESSFUL" else None
    return JsonResponse({"status": result.status, "invoice": invoice})


urlpatterns = [
    path("invoices", create_invoice),
    path("invoices/<job_id>", read_invoice),
]
