"""Checked by mypy, not run: an ignore comment that is not needed is an error."""

from datetime import timedelta
from typing import assert_type

from felixresp.tasks import App

app = App()


@app.task(queue="mail", max_attempts=20, timeout=60)
def send(to: str, order: int) -> str:
    return f"{to} {order}"


@app.task
async def count(word: str) -> int:
    return len(word)


async def use() -> None:
    assert_type(send.enqueue("ann", order=17).result(), str)
    assert_type(await (await count.aenqueue("a")).aresult(), int)
    assert_type(app.enqueue_many([count.prepare("a")])[0].return_value, int)
    send.enqueue("ann", order="17")  # type: ignore[arg-type]
    send.using(run_after=timedelta(hours=1)).enqueue("ann")  # type: ignore[call-arg]
    await count.aenqueue(7)  # type: ignore[arg-type]
    send.using(run_after=60)  # type: ignore[arg-type]
    app.task(retries=3)  # type: ignore[call-overload]
