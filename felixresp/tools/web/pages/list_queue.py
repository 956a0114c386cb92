"""The page of a list: its figures, and the elements at its ends."""

from __future__ import annotations

from felixresp.client.errors import ReplyError
from felixresp.commands.glob import exactly
from felixresp.text.escaping import printable
from felixresp.tools.queries.lists import read_ends
from felixresp.tools.queries.queues import ask_queues
from felixresp.tools.web.visit import Message, Page, Visit


async def list_queue(visit: Visit) -> Page | Message:
    key, server = visit.name("key"), visit.session.server
    found = await server.run(ask_queues("MATCH", exactly(key)))
    if not found.lists.rows:
        text = "It is empty or was removed, or you lack the permission to view it."
        return Message(
            404, f"No list {printable(key)}", text, elsewhere=await visit.elsewhere(key)
        )

    row, elements, refusal = found.lists.rows[0], [], ""
    try:
        elements = await server.run(read_ends(key, row.length))
    except ReplyError as error:
        refusal = str(error)

    context = {"row": row, "elements": elements, "refusal": refusal}
    full = await server.shortages()
    return Page("list.html", context | {"full": full}, found.now)
