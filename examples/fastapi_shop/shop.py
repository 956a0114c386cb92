"""A FastAPI application that writes invoices in the background.

FELIX_CORE=python pip install '/path/to/felixresp[tasks]' fastapi uvicorn
felixresp &
felixresp worker shop:tasks &
uvicorn shop:api &
curl localhost:8000/invoices -H 'Content-Type: application/json' \\
    -d '{"number": "A-17", "customer": "ann", "prices": ["19.99", "0.01"]}'
curl localhost:8000/orders/A-17
curl localhost:8000/invoices/ID
"""

import os
from datetime import timedelta
from decimal import Decimal
from typing import Annotated

from fastapi import FastAPI, HTTPException, Path
from pydantic import BaseModel, Field

from felixresp.tasks import App, JobStatus

api = FastAPI()
tasks = App(os.environ.get("REDIS_URL", "redis://localhost:6379"))
tasks.configure_queue("invoices", history=100_000)


class Order(BaseModel):
    number: str | None = Field(None, min_length=1, max_length=100)
    customer: str
    prices: list[Decimal]


@tasks.task(queue="invoices", timeout=60, result_ttl=timedelta(days=2))
async def write_invoice(order: Order) -> str:
    return f"{order.customer} owes {sum(order.prices)}"


@api.post("/invoices", status_code=202)
async def create_invoice(order: Order) -> dict[str, str]:
    job = await write_invoice.using(
        once=order.number,  # A request that is repeated gets the first one's job.
        once_for=timedelta(days=2),  # As long as the result is kept.
        key=order.customer,  # This keeps each customer's invoices in order.
    ).aenqueue(order)
    return {"id": job.id}


@api.get("/orders/{number}")
async def read_status(number: Annotated[str, Path(max_length=100)]) -> dict[str, str]:
    job = await write_invoice.afind(number)
    if job is None:
        raise HTTPException(404, "There is no such order.")
    return {"id": job.id, "state": await job.astate()}


@api.get("/invoices/{job_id}")
async def read_invoice(job_id: str) -> dict[str, str | None]:
    job = await write_invoice.aget_result(job_id)
    invoice = job.return_value if job.status is JobStatus.SUCCESSFUL else None
    return {"status": job.status, "invoice": invoice}
