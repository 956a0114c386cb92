"""The router: serves plain clients, and passes their requests to the shards.

It keeps one link for each client and each shard that the client uses. On request, a
shard sends a *report* of the link's session (protocol/router_link.py). The rules:

- Opening a link. A shard closes a link that expects other slots. Of two links with one
  client ID, it keeps the one that it accepted last.
- A shard that does not answer (health.py). Requests that any shard can answer are
  routed again, and the late replies are dropped. Our tools and libraries ask for an
  error instead of a wait (fanout/fail_fast.py).
- The setting ``timeout``. A shard tells the router that a link is idle. The router
  closes the client if all its links are idle, and otherwise sends an empty request.
- Replies that cannot be counted: for a RESP2 subscriber, after MONITOR, and under
  CLIENT REPLY OFF. A report marks the last reply, and the next request waits for it.
  Further subscriptions do not wait, because a PUBLISH must not overtake them. They
  share the next report.
- A request that the router refuses. The router has a shard send the error, so that the
  error keeps its place among the replies, and aborts a MULTI.
- MULTI before its first key. It begins at the database's shard. If the key lies
  elsewhere, the queued requests move there.
- A blocking pop. Nothing follows it on the link until the client's socket has its
  reply. The next input confirms the pop (engine/unconfirmed_pops.py).
- Fairness and backpressure. A turn parses 16 KiB of a client's requests. Replies that a
  client does not read stay at the shard, unless requests of that client wait behind
  them. As at a shard, a client that is blocked or does not read is still read, up to
  ``client-query-buffer-limit``.
"""
