import json

from django.http import JsonResponse
from django.urls import path
from django.views.decorators.http import require_GET, require_POST

from shop.tasks import write_invoice


@require_POST
def create_invoice(request):
    order = json.loads(request.body)
    result = write_invoice.enqueue(order["customer"], order["prices"])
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
