"""An application whose queue drops jobs after an hour."""

from felixresp.tasks import App

app = App()
app.configure_queue("default", max_age_ms=3_600_000)


@app.task
def double(number: int) -> int:
    return 2 * number
