"""Posts items in batches, and splits a batch that is refused for its size or for one tenant."""

from __future__ import annotations

from datetime import datetime
from json.encoder import encode_basestring_ascii as quote
from typing import Optional

from ._transport import Transport
from ._types import Failure, Item, RequestError

# The default limit of nginx.
BODY_BYTES_MAX = 1024 * 1024

# An `Item` as a plain tuple, which is much cheaper to create.
Row = tuple[str, str, Optional[datetime]]


def deliver(transport: Transport, rows: list[Row], size: int, *, void: bool = False) -> list[Failure]:
    """Return the items that were not acknowledged."""
    groups = [[row for row in rows if row[2]], [row for row in rows if not row[2]]]
    failures: list[Failure] = []
    while groups:
        group, done = groups.pop(), 0
        while batch := group[done : done + size]:
            try:
                failures += _post(transport, batch, void)
            except RequestError as error:
                if error.status in (408, 413) and len(batch) > 1:
                    size = len(batch) // 2
                    continue
                if error.retryable:
                    # The other items have waited as long as those that were retried.
                    return failures + fail([row for rest in (group[done:], *groups) for row in rest], error)
                if error.status == 403 and (half := set(sorted({row[0] for row in batch})[1::2])):
                    groups += [[row for row in batch if row[0] in half], [row for row in batch if row[0] not in half]]
                else:
                    # A traceback would keep all items in memory for as long as this failure.
                    failures += fail(batch, error.with_traceback(None))
            done += len(batch)
    return failures


def fail(rows: list[Row], error: RequestError) -> list[Failure]:
    return [Failure(Item(*row), error) for row in rows]


def _post(transport: Transport, batch: list[Row], void: bool) -> list[Failure]:
    body = "".join(
        f'{{"tenant":{quote(tenant)},"id":{quote(id)},"time":"{time.isoformat()}"}}\n'
        if time
        else f'{{"tenant":{quote(tenant)},"id":{quote(id)}}}\n'
        for tenant, id, time in batch
    )
    if len(body) > BODY_BYTES_MAX:
        raise RequestError("the body is too large", 413)
    path = ("/voids" if void else "/events" if batch[0][2] else "/items") + "?partial=true"
    headers = {"Content-Type": "application/x-ndjson", **transport.session.headers()}
    receipt = transport.request("POST", path, has_halves=len(batch) > 1, content=body, headers=headers)
    if receipt.get("token"):
        transport.session.record(headers, receipt)
    invalid = {error["index"]: error["detail"] for error in receipt.get("errors", ())}
    if receipt.get("accepted") != len(batch) - len(invalid):
        raise RequestError("the response does not account for every item; check the URL", 200)
    return [Failure(Item(*batch[index]), RequestError(detail, 422)) for index, detail in invalid.items()]
