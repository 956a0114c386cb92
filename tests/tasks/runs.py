"""For tests that make a Run themselves, without a worker."""


def settle(run, ending):
    run.app.server.send(ending.settlement.commands(run.delivery))
