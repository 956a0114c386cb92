"""A FastAPI application that writes invoices in the background.

FELIX_CORE=python pip install '/path/to/felixresp[tasks]' fastapi uvicorn
felixresp &
felixresp worker shop:tasks &
uvicorn shop:api &
curl localhost:8000/invoices -H 'Content-Type: application/json' \\
    -d '{"customer": "ann", "prices": ["19.99", "0.01"]}'
curl localhost:8000/invoices/ID
"""

import os
from decimal import Decimal

from fastapi import FastAPI
from pydantic import BaseModel

from felixresp.tasks import App, JobStatus

api = FastAPI()
tasks = App(os.environ.get("REDIS_URL", "redis://localhost:6379"))


class Order(BaseModel):
    customer: str
    prices: list[Decimal]


@tasks.task(queue="invoices", timeout=60)
async def write_invoice(order: Order) -> str:
    return f"{order.customer} owes {sum(order.prices)}"


@api.post("/invoices", status_code=202)
async def create_invoice(order: Order) -> dict[str, str]:
    # The key keeps each customer's invoices in order.
    job = await write_invoice.using(key=order.customer).aenqueue(order)
    return {"id": job.id}


@api.get("/invoices/{job_id}")
async def read_invoice(job_id: str) -> dict[str, str | None]:
    job = await write_invoice.aget_result(job_id)
    invoice = job.return_value if job.status is JobStatus.SUCCESSFUL else None
    return {"status": job.status, "invoice": invoice}
