from __future__ import annotations

import pytest


@pytest.fixture
def sent():
    return []


@pytest.fixture(params=[1, 3], ids=["one stream", "partitions"])
def send(request, app, sent):
    @app.task(name="send", queue="mail", partitions=request.param)
    def send(number: int) -> None:
        sent.append(number)

    return send
