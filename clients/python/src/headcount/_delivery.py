"""Posts items in batches, and splits a batch that is refused for its size, for one tenant or by a firewall.

Invariant: an item that was not acknowledged is in the result, once.
"""

from __future__ import annotations

import contextlib
import json
import random
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from json.encoder import encode_basestring_ascii as quote
from time import monotonic, sleep
from typing import NamedTuple, cast

from ._clock import is_service_behind
from ._deadline import NO_DEADLINE, Deadline
from ._readings import Amounts, Pairs
from ._rows import EncodedReading, Row
from ._transport import Doubt, Json, Transport, is_astray, iter_backoffs
from ._types import Conflict, Failure, Item, Reading, RequestError

# The default limit of nginx.
BODY_BYTES_MAX = 1024 * 1024
# A sieve halves no batch after this many refusals in a row.
REFUSALS_MAX = 32


class Result(NamedTuple):
    refused: list[tuple[Row, RequestError]]
    # The items that were left when `error` ended the delivery.
    unsent: list[Row]
    error: RequestError | None = None


class ReadingId(str):
    """The id in the `item` of a reading's failure. Given that item, `add` adds the reading, and not an event."""

    row: Row


class VoidId(str):
    """The id in the `item` of a void's failure, which `add` refuses."""


class _Unaccounted(RequestError):
    """A receipt with wrong numbers. It comes from no firewall, so it says nothing about single items."""


class Sieve:
    """Finds the items for which a proxy refuses a post, as a firewall does with `<script>`."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._is_open = False
        self.refusals = 0

    def blames_items(self, error: RequestError) -> bool:
        """Return whether the response is a proxy's, although a post without items reaches the service."""
        if not is_astray(error) or isinstance(error, _Unaccounted):
            return False
        self._is_open = self._is_open or any(map(self._reaches, ("/items", "/events")))
        return self._is_open

    def halves(self, batch: list[Row]) -> list[list[Row]]:
        """Return what to try in place of a refused batch. It is random, so that a retry gets other items through."""
        self.refusals += 1
        if len(batch) == 1 or self.refusals > REFUSALS_MAX:
            return []
        mixed = random.SystemRandom().sample(batch, len(batch))
        return [mixed[::2], mixed[1::2]]

    def _reaches(self, path: str) -> bool:
        try:
            probe(self._transport, path)
        except RequestError as error:
            return not (error.foreign or error.retryable)
        return True


def probe(transport: Transport, path: str, service: str | None = None, deadline: Deadline = NO_DEADLINE) -> None:
    """Post no items, once."""
    request: Json = {"content": "\n", "headers": {"Content-Type": "application/x-ndjson"}, "deadline": deadline}
    transport.request("POST", _target(path, service), "accepted", once=True, is_urgent=deadline.is_set, **request)


def _target(path: str, service: str | None) -> str:
    return f"{path}?partial=true&service={service}" if service else f"{path}?partial=true"


def deliver(
    transport: Transport,
    rows: list[Row],
    size: int,
    *,
    void: str | None = None,
    sieve: Sieve | None = None,
    service: str | None = None,
) -> Result:
    """Add items, or post them to the path `void`. With `service`, any other service refuses them.

    With a sieve, the caller keeps and retries items, so the first error that is no verdict on them ends the delivery.
    """
    once = sieve is not None
    dated = [row for row in rows if row[2] is not None]
    readings = [row for row in dated if type(row[2]) is EncodedReading]
    events = [row for row in dated if type(row[2]) is not EncodedReading] if readings else dated
    groups = [readings, events, [row for row in rows if row[2] is None]]
    refused: list[tuple[Row, RequestError]] = []
    while groups:
        group, done = groups.pop(), 0
        while batch := group[done : done + size]:
            try:
                refused += _post(transport, batch, void, once, service)
                if sieve:
                    sieve.refusals = 0
            except RequestError as error:
                if error.status in (408, 413) and len(batch) > 1:
                    size = len(batch) // 2
                    continue
                # A traceback would keep all items in memory for as long as this error.
                error.with_traceback(None)
                if sieve and sieve.blames_items(error):
                    if halves := sieve.halves(batch):
                        groups += [group[done + len(batch) :], *halves]
                        break
                elif error.retryable or (once and not is_forbidden(error) and error.status != 413):
                    # The other items have waited as long as those that were retried.
                    return Result(refused, [row for rest in (group[done:], *groups) for row in rest], error)
                if is_forbidden(error) and (half := set(sorted({row[0] for row in batch})[1::2])):
                    groups += [[row for row in batch if row[0] in half], [row for row in batch if row[0] not in half]]
                else:
                    refused += [(row, error) for row in batch]
                    transport.undelivered.remove(batch)
            done += len(batch)
    return Result(refused, [])


def persist(
    transport: Transport, rows: list[Row], size: int, until: float, on_retry: Callable[[], None] | None = None
) -> Result:
    """Add items from memory, and retry an outage until a time. It never raises, because callers wait for the items."""
    refused: list[tuple[Row, RequestError]] = []
    backoffs = iter_backoffs()
    while True:
        try:
            result = _deliver_from_memory(transport, rows, size)
        except Exception as unforeseen:
            result = Result([], rows, RequestError(repr(unforeseen)))
        refused, rows = refused + result.refused, result.unsent
        resume_at = max(monotonic() + next(backoffs), transport.ready_at())
        if not (result.error and result.error.retryable) or resume_at > until:
            return Result(refused, rows, result.error)
        if on_retry:
            on_retry()
        sleep(max(0, resume_at - monotonic()))


def _deliver_from_memory(transport: Transport, rows: list[Row], size: int) -> Result:
    """Unlike a spool, memory does not retry refused items. So a refusal must be about them, and not a passing one."""
    refused, unsent, error = deliver(transport, rows, size, sieve=Sieve(transport))
    if blamed := [row for row, cause in refused if is_astray(cause)]:
        again = Result([], blamed, error) if error else deliver(transport, blamed, size, sieve=Sieve(transport))
        refused = [it for it in refused if not is_astray(it[1])] + again.refused
        unsent, error = again.unsent + unsent, again.error
    return Result(refused, unsent, error)


def is_forbidden(error: RequestError) -> bool:
    """Return whether the key may not post these items. A proxy's 403 is about one item, and not about the key."""
    return error.status == 403 and not error.foreign


def is_moot(error: RequestError) -> bool:
    """Return whether an item was refused for a tenant whose items no answer to this key includes."""
    return error.code in ("tenant-erased", "tenant-forbidden")


def may_pass_later(row: Row, error: RequestError) -> bool:
    """Return whether a refusal may end with a change of the key, a firewall or the service's clock."""
    at = row[2].time if isinstance(row[2], EncodedReading) else row[2]
    return error.status == 403 or error.foreign or is_service_behind(at, error)


def fail(rows: Iterable[Row], error: RequestError) -> list[Failure]:
    return [failure(row, error) for row in rows]


def failure(row: Row, error: RequestError) -> Failure:
    tenant, id, rest = row
    if not isinstance(rest, EncodedReading):
        return Failure(Item(tenant, id, None if rest is None else _time(rest)), error)
    reading, marked = _reading(tenant, id, rest), ReadingId(id)
    marked.row = (tenant, id, rest._replace(time=reading.time))
    return Failure(Item(tenant, marked, reading.time), error, reading)


def _reading(tenant: str, id: str, encoded: EncodedReading) -> Reading:
    fields = json.loads(encoded.line)
    return Reading(tenant, id, fields["values"], _time(encoded.time), fields["dimensions"], int(fields["revision"]))


def _time(given: datetime | str) -> datetime:
    if isinstance(given, str):
        # Node.js spools any text as a time. Dropping one that is none would make the event an item.
        with contextlib.suppress(ValueError):
            return datetime.fromisoformat(given.replace("Z", "+00:00"))
    return cast(datetime, given)


def line(row: Row) -> str:
    """Return an item as JSON, in ASCII."""
    tenant, id, time = row
    if time is None:
        return f'{{"tenant":{quote(tenant)},"id":{quote(id)}}}'
    if isinstance(time, EncodedReading):
        return time.line
    text = time if isinstance(time, str) else time.isoformat()
    return f'{{"tenant":{quote(tenant)},"id":{quote(id)},"time":{quote(text)}}}'


def reading_row(tenant: str, id: str, amounts: Amounts) -> Row:
    time, values, dimensions, revision = amounts
    text = time if isinstance(time, str) else time.isoformat()
    # All are strings, so that Node.js reads them from a spool with all their digits.
    encoded = (
        f'{{"tenant":{quote(tenant)},"id":{quote(id)},"time":{quote(text)},'
        f'"values":{_object(values)},"dimensions":{_object(dimensions)},"revision":"{revision}"}}'
    )
    return tenant, id, EncodedReading(time, encoded)


def _object(pairs: Pairs) -> str:
    return "{" + ",".join([f"{quote(name)}:{quote(text)}" for name, text in pairs]) + "}"


def _post(
    transport: Transport, batch: list[Row], void: str | None, once: bool, service: str | None
) -> list[tuple[Row, RequestError]]:
    with posting(transport, batch, void, service) as request:
        receipt = transport.request(**request, has_halves=len(batch) > 1, once=once)
    return accept_receipt(transport, batch, request, receipt)


@contextlib.contextmanager
def posting(
    transport: Transport, batch: list[Row], void: str | None = None, service: str | None = None
) -> Iterator[Json]:
    """Surround the post of a batch of one kind, and yield the transport's arguments."""
    body = "\n".join(map(line, batch)) + "\n"
    if len(body) > BODY_BYTES_MAX:
        raise RequestError("the body is too large", 413)
    rest = batch[0][2]
    path = void or ("/items" if rest is None else "/readings" if type(rest) is EncodedReading else "/events")
    headers = {"Content-Type": "application/x-ndjson", **transport.session.headers()}
    target = {"method": "POST", "path": _target(path, service), "field": "accepted"}
    doubt = Doubt()
    try:
        yield {**target, "content": body, "headers": headers, "doubt": doubt}
    finally:
        if doubt.exists:
            transport.conflicts.mark_sent(map(line, batch))


def accept_receipt(
    transport: Transport, batch: list[Row], request: Json, receipt: Json
) -> list[tuple[Row, RequestError]]:
    """Return the invalid items. The others are durable."""
    if receipt.get("token"):
        transport.session.record(request["headers"], receipt)
    if warnings := receipt.get("warnings"):
        transport.warnings.warn("the service warns: " + "; ".join(map(str, warnings)))
    invalid = {error["index"]: error for error in receipt.get("errors", ())}
    if receipt["accepted"] != len(batch) - len(invalid):
        raise _Unaccounted("the response does not account for every item; check the URL", 200, foreign=True)
    transport.conflicts.add(
        {
            encoded.line: Conflict(_reading(tenant, id, encoded), code)
            for (tenant, id, encoded), code in ((batch[it["index"]], it["code"]) for it in receipt.get("conflicts", ()))
            if isinstance(encoded, EncodedReading)
            and (code == "conflicting" or transport.conflicts.is_fresh(encoded.line))
        }
    )
    transport.conflicts.mark_sent(map(line, batch))
    transport.undelivered.remove(batch)
    return [(batch[n], RequestError(error["detail"], 422, code=error.get("code"))) for n, error in invalid.items()]
