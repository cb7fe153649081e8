"""The blocking client and the async one, which differ only in how they wait."""

from __future__ import annotations

import asyncio
import os
import ssl
import uuid
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from datetime import date, datetime
from typing import TypeVar

import httpx

from . import _ending, _meters, _reads
from ._deadline import Deadline
from ._default_spool import DefaultSpool
from ._delivery import ReadingId, VoidId, deliver, fail, failure, line, reading_row
from ._names import text, texts
from ._queue import Queue
from ._readings import Amounts, amounts
from ._reservations import AsyncBlock, Block, Reservation, ReserveTerms, settle_open
from ._routes import Route
from ._rows import Row
from ._sender import Batching, Sender
from ._session import with_one_token
from ._spends import Spend
from ._spool import Spool
from ._spooled import SpoolSender
from ._transport import Json, Transport
from ._types import (
    Amount,
    Cohorts,
    DeliveryError,
    Dimension,
    InexactError,
    Limit,
    ListedReading,
    Lookup,
    Measure,
    MeterMeasure,
    MeterNames,
    MeterTotal,
    MeterUsage,
    Name,
    Order,
    ReadingLookup,
    RequestError,
    SpendResult,
    Step,
    TenantCount,
    TotalMeasure,
    Usage,
    Where,
)

# Above the length of any valid tenant and id together. This bounds memory; the service checks the rest.
ITEM_CHARS_MAX = 3072
# How long the service may scan for a read of usage.
SCAN_TIMEOUT_S = 60
# How long it may purge for a reopening.
PURGE_TIMEOUT_S = 3600
# How long a reservation waits for its decision by default.
RESERVE_DEADLINE_S = 5
# How long an estimate counts by default, unless it is settled.
RELEASE_AFTER_S = 3600

T = TypeVar("T")


class _Base:
    def __init__(
        self,
        url: str | Sequence[str],
        *,
        key: str | None = None,
        batch_size: int = 5_000,
        max_age: float = 0.1,
        max_pending: int = 100_000,
        timeout: float = 15,
        retry_for: float = 60,
        strong: bool = False,
        ssl_context: ssl.SSLContext | None = None,
        spool: str | os.PathLike[str] | None = None,
        spool_max_bytes: int = 2**30,
        keep_trying: bool = False,
        block: bool = True,
    ) -> None:
        """Create a client. It connects on first use, or at once if an earlier client has left items.

        Args:
            url: The service, or the coordinators of one cluster.
            key: The API key.
            batch_size: The most items in a post.
            max_age: Seconds that an item waits for its batch to fill.
            max_pending: The number of unacknowledged items at which `add` waits, for at most `retry_for`.
            timeout: Seconds of silence after which an attempt fails. A read of usage gets a minute more.
            retry_for: Seconds for which a read is retried, and for which a flush, `close` or the exit waits for items.
            strong: Whether a majority of a cluster's counters must confirm each read.
            ssl_context: For a private certificate authority or a client certificate.
            spool: A folder that keeps items until they are delivered, so that they survive a crash too. Processes may
                share it. Reads are then strong.
            spool_max_bytes: The size of the spool at which `add` raises `SpoolError`.
            keep_trying: Has no effect. Items are always retried.
            block: Without a spool, whether `add` waits while the queue is full, or raises `DeliveryError` at once.
        """
        if not (batch_size >= 1 and max_pending >= 1 and timeout > 0 and max_age >= 0 and retry_for >= 0):
            raise ValueError("batch_size, max_pending and timeout must be positive, max_age and retry_for at least 0")
        if not spool_max_bytes >= 1:
            raise ValueError("spool_max_bytes must be positive")
        self._transport = Transport([url] if isinstance(url, str) else url, key, timeout, retry_for, ssl_context)
        batching = Batching(batch_size, max_age, max_pending)
        default = DefaultSpool(self._transport)
        self._sender: Sender
        if spool is None:
            self._sender = Queue(self._transport, batching, default, block)
        else:
            files = Spool(spool, self._transport.urls, spool_max_bytes)
            self._sender = SpoolSender(self._transport, batching, default, files)
        self._batch_size = batch_size
        # Another client of the spool may deliver our items, and then only it has their tokens.
        if strong or spool is not None:
            self._transport.session.fall_back()
        _ending.begin()
        self._sender.resume()
        self._sender.heir.resume()

    def _reading_row(self, tenant: str, id: str, given: Amounts) -> Row:
        row = reading_row(tenant, id, given)
        if given.revision:
            self._sender.notice_fork()
            self._transport.conflicts.expect(line(row))
        return row

    def _request(self, read: _reads.Read[T], session: Json, deadline: Deadline) -> Json:
        params = {**read.params, **session}
        return {
            "params": {name: value for name, value in params.items() if value is not None},
            "deadline": deadline,
            "timeout": self._transport.timeout + (SCAN_TIMEOUT_S if "from" in params else 0),
        }

    def _void(self, rows: list[Row], path: str = "/voids") -> None:
        self._sender.check_open()
        refused, unsent, error = deliver(self._transport, rows, self._batch_size, void=path)
        if failures := [failure(*it) for it in refused] + (fail(unsent, error) if error else []):
            raise DeliveryError(failures)

    def _tenant_route(self, tenant: Name, action: str = "") -> Route:
        self._sender.check_open()
        return _reads.route("/tenants/{tenant}" + action, "/tenant" + action, tenant=tenant)

    def _discard_if_erased(self, tenant: str) -> bool:
        """Return whether no kept items can reach the name once it is reopened. Afterwards a sender might be faster."""
        if not self._sender.keeps_items():
            return True
        try:
            answer = self._transport.request("GET", "/counts", "counts", params={"tenant": tenant})
        except RequestError as error:
            # The key may lack the scope `read`.
            if error.retryable:
                raise
            return False
        is_erased = any(row.get("erased") for row in answer["counts"])
        if is_erased:
            self._sender.discard(tenant)
        return is_erased

    def _accept_erasure(self, headers: dict[str, str], answer: Json) -> None:
        if answer.get("erased") is not True or not answer.get("token"):
            raise RequestError("the response is not from Headcount", 200, foreign=True)
        self._transport.session.record(headers, answer)


def _reopened(answer: Json) -> bool:
    reopened = answer.get("reopened")
    if not isinstance(reopened, bool):
        raise RequestError("the response is not from Headcount", 200, foreign=True)
    return reopened


def _voids(tenant: Name, ids: Name | Iterable[Name]) -> list[Row]:
    name = text(tenant)
    return [(name, VoidId(id), None) for id in texts(ids)]


def _check_time(time: datetime) -> None:
    if not isinstance(time, datetime):
        raise TypeError(f"time must be a datetime, not {type(time).__name__}")
    if time.utcoffset() is None:
        raise ValueError("time needs a time zone, as in datetime.now(timezone.utc)")


def _item(tenant: Name, id: Name, time: datetime | None) -> tuple[str, str, datetime | None]:
    if time is not None:
        _check_time(time)
    return text(tenant), text(id), time


def _reserved_item(tenant: Name, id: Name | None) -> tuple[str, str]:
    names = text(tenant), text(uuid.uuid4() if id is None else id)
    if sum(map(len, names)) > ITEM_CHARS_MAX:
        raise ValueError("a tenant has at most 256 characters, and an id 512")
    return names


def _row(tenant: Name, id: Name, time: datetime | None) -> Row:
    if type(tenant) is not str or type(id) is not str:
        if isinstance(id, VoidId):
            raise ValueError(f"{id!r:.80} is from a void that failed; repeat the void, because adding would count it")
        if isinstance(id, ReadingId) and (tenant, time) == (id.row[0], getattr(id.row[2], "time", None)):
            return id.row
        tenant, id = text(tenant), text(id)
    if time is not None:
        _check_time(time)
    if len(tenant) + len(id) > ITEM_CHARS_MAX:
        error = RequestError("a tenant has at most 256 characters, and an id 512", 422)
        raise DeliveryError([failure((tenant, id, time), error)])
    return tenant, id, time


class Client(_Base):
    """A client that batches, retries and fails over. Threads may share it, and it survives `fork`.

    Reads include its items and are exact, or raise `DeliveryError`, `RequestError` or `InexactError`. Each takes:

        deadline: Seconds for the whole call, with its flush, retries and all pages. Then it raises `DeadlineError`.
        flush: If False, it reads what is delivered, and leaves the failures of items to the next flush.
    """

    def __enter__(self: T) -> T:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def add(self, tenant: Name, id: Name, time: datetime | None = None) -> None:
        """Queue an item, or with `time` an event. With a spool, it is in a file when this returns.

        Raises `DeliveryError`, with this item, if it is far too long, and `SpoolError` if the spool cannot take it.
        Without a spool, it also raises if the queue stays full, or once `max_pending` failures are uncollected.
        """
        row = _row(tenant, id, time)
        if not self._sender.offer(row):
            self._sender.offer_when_room(row)

    def flush(self) -> None:
        """Wait until everything added so far is durable, or raise `DeliveryError` with what is not.

        Items that stay for a retry raise `KeptError`, and readings that lost to another version `ConflictError`.
        It also makes one attempt at what other clients have left in a spool.
        """
        self._sender.flush()

    def close(self) -> None:
        """Settle this process's open reservations, flush, and close the connections.

        Items that are not delivered within `retry_for` stay in a spool, which the `KeptError` names.
        """
        self._sender.close()
        settle_open(self._sender)
        try:
            self._sender.flush(is_last=True)
        finally:
            _ending.end()

    def void(self, tenant: Name, ids: Name | Iterable[Name]) -> None:
        """Take one id or many out of the count and every period, durably, even if they are added later.

        Raises `DeliveryError` with the ids of this call whose voids were not acknowledged.
        """
        self._void(_voids(tenant, ids))

    def erase(self, tenant: Name) -> None:
        """Send what is queued, then erase a tenant durably. Its items are invalid from then on."""
        path, names = self._tenant_route(tenant)
        self._sender.drain()
        headers = self._transport.session.headers()
        answer = self._transport.request("DELETE", path, "erased", params=names, headers=headers)
        self._accept_erasure(headers, answer)
        self._sender.discard(text(tenant))

    def reopen(self, tenant: Name) -> bool:
        """Send what is queued, then give an erased name back, empty. That may take minutes; a cluster refuses it.

        Returns False if the last attempt found it not erased.
        """
        path, names = self._tenant_route(tenant, "/reopen")
        self._sender.drain()
        is_clear = self._discard_if_erased(text(tenant))
        timeout = httpx.Timeout(self._transport.timeout, read=self._transport.timeout + PURGE_TIMEOUT_S)
        reopened = _reopened(self._transport.request("POST", path, "reopened", params=names, timeout=timeout))
        if reopened and not is_clear:
            self._sender.discard(text(tenant))
        return reopened

    def count(self, tenant: Name, *, deadline: float | None = None, flush: bool = True) -> int:
        """Return the number of distinct ids of a tenant."""
        return self._read(_reads.count(tenant), Deadline(deadline), flush)

    def counts(
        self, tenants: Iterable[Name], *, deadline: float | None = None, flush: bool = True
    ) -> list[TenantCount]:
        """Return the counts of tenants. A long list takes several requests, and so is not of one moment."""
        parts: list[list[TenantCount] | InexactError] = []
        limit = Deadline(deadline)
        for read in _reads.counts(tenants):
            try:
                parts.append(self._read(read, limit, flush and not parts))
            except InexactError as error:
                parts.append(error)
        return _reads.merge(parts)

    def lookup(self, tenant: Name, id: Name, *, deadline: float | None = None, flush: bool = True) -> Lookup:
        """Return whether an id is counted."""
        return self._read(_reads.lookup(tenant, id), Deadline(deadline), flush)

    def usage(
        self,
        tenant: Name,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str | None = None,
        measure: Measure = "distinct",
        window: int | None = None,
        deadline: float | None = None,
        flush: bool = True,
    ) -> Usage:
        """Return the usage from `start` until before `end`, or now. Dates and naive times are in the zone `tz`.

        Without `tz`, the zone is that of a `ZoneInfo` in `start`, or else its offset, or else UTC. With `window`, each
        bucket counts the ids of so many steps that end with it; that needs `step`, and the measure `distinct`.
        """
        read = _reads.usage(tenant, _reads.period(start, end, step, tz, measure), window)
        return self._read(read, Deadline(deadline), flush)

    def cohorts(
        self,
        tenant: Name,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str | None = None,
        deadline: float | None = None,
        flush: bool = True,
    ) -> Cohorts:
        """Return how many of each bucket's new ids came back. The period is given as for `usage`, up to 100 buckets."""
        return self._read(_reads.cohorts(tenant, _reads.period(start, end, step, tz, None)), Deadline(deadline), flush)

    def tenants(
        self, prefix: Name = "", *, page_size: int | None = None, deadline: float | None = None, flush: bool = True
    ) -> Iterator[TenantCount]:
        """Iterate over the tenants in byte order, reading page by page."""
        return self._pages(_reads.tenants(prefix, page_size), Deadline(deadline), flush)

    def usage_by_tenant(
        self,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str | None = None,
        measure: Measure = "distinct",
        window: int | None = None,
        prefix: Name = "",
        page_size: int | None = None,
        deadline: float | None = None,
        flush: bool = True,
    ) -> Iterator[Usage]:
        """Iterate over the usage of all tenants in one period, reading page by page."""
        period = _reads.period(start, end, step, tz, measure)
        return self._pages(_reads.usage_by_tenant(prefix, page_size, period, window), Deadline(deadline), flush)

    def add_reading(
        self,
        tenant: Name,
        id: Name,
        values: Mapping[str, Amount | None],
        time: datetime | None = None,
        dimensions: Mapping[str, Dimension] | None = None,
        revision: int = 0,
    ) -> None:
        """Queue amounts by meter, as `add` queues an item. Of those with one id, the greatest revision counts.

        Without `time`, revision 0 gets the present one, and a greater revision is an error. Raises `TypeError` or
        `ValueError` for an invalid value, dimension or revision.
        """
        tenant, id, _ = _row(tenant, id, time)
        row = self._reading_row(tenant, id, amounts(values, time, dimensions, revision))
        if not self._sender.offer(row):
            self._sender.offer_when_room(row)

    def spend(
        self,
        tenant: Name,
        id: Name,
        values: Mapping[str, Amount | None],
        time: datetime | None = None,
        dimensions: Mapping[str, Dimension] | None = None,
        *,
        limits: Iterable[Limit],
        deadline: float | None = None,
    ) -> SpendResult:
        """Store a reading only if it fits its limits, of which there may be 16. A refusal is a result that is false.

        The tenant's queued readings are delivered first. Raises `SpendError` if there is no decision within `deadline`
        seconds. If the result or error has `may_count`, or the call is cancelled, cancel the spend by posting zeros at
        revision 1.
        """
        self._sender.check_open()
        spend = Spend(self._transport, self._sender, _item(tenant, id, time), values, dimensions, limits)
        return spend.send(Deadline(deadline))

    def reserve(
        self,
        tenant: Name,
        estimate: Mapping[str, Amount | None],
        *,
        limits: Iterable[Limit],
        id: Name | None = None,
        dimensions: Mapping[str, Dimension] | None = None,
        release_after: float = RELEASE_AFTER_S,
        deadline: float | None = RESERVE_DEADLINE_S,
        fail_open: bool = False,
    ) -> AbstractContextManager[Reservation, None]:
        """Reserve an estimate when a `with` block begins, and bill what the block has noted, however it ends.

        Entering delivers the tenant's queued readings first. It raises `LimitExceeded` for a refusal, and `SpendError`
        without a decision. Neither needs a void. A normal end raises `RuntimeError` if the block has neither noted nor
        cancelled, and then bills nothing. It also raises if the block has noted only some of the reserved meters; the
        others then bill their estimate. Another thread may leave the block. For a stream, note the prompt as soon as
        the provider begins to answer, or a disconnect leaves the prompt unbilled.

        Args:
            estimate: Amounts by meter. At least one is above 0, and none is negative. A meter with 0 needs no note.
            limits: Up to 16 limits that the estimate must fit.
            id: The reading's id, by default a random one. Once it is settled, cancelled or released, it gets 409.
            release_after: Seconds after which the service releases the estimate. A later settlement is still billed.
            deadline: Seconds to wait for a decision.
            fail_open: Whether to serve and bill without a decision, unless an attempt failed with a 4xx other than a
                balance's 410, which the client follows.
        """
        terms = ReserveTerms(limits, release_after, deadline, fail_open)
        return Block(self._transport, self._sender, _reserved_item(tenant, id), estimate, dimensions, terms)

    def void_readings(self, tenant: Name, ids: Name | Iterable[Name]) -> None:
        """Take the readings of one id or many out of all meters, whatever their revision. Raises as `void` does."""
        self._void(_voids(tenant, ids), "/readings/voids")

    def lookup_reading(
        self, tenant: Name, id: Name, *, deadline: float | None = None, flush: bool = True
    ) -> ReadingLookup:
        """Return what counts of the readings with an id."""
        return self._read(_meters.lookup(tenant, id), Deadline(deadline), flush)

    def readings(
        self,
        tenant: Name,
        start: date | str | None = None,
        end: date | str | None = None,
        *,
        tz: str | None = None,
        meter: str | Iterable[str] | None = None,
        where: Where | None = None,
        order: Order = "asc",
        page_size: int | None = None,
        deadline: float | None = None,
        flush: bool = True,
    ) -> Iterator[ListedReading]:
        """Iterate over a tenant's readings by time, reading page by page. `start` defaults to the `horizon`.

        The period and `where` are given as for `meter`. The argument `meter`, one name or many, leaves out the values
        of other meters, and readings that have only those.
        """
        selection = _meters.selection(_reads.period(start, end, None, tz, None), (), where, page_size)
        read = _meters.readings(tenant, meter, order, selection, self._transport.warnings.warn)
        return self._pages(read, Deadline(deadline), flush)

    def horizon(self, *, deadline: float | None = None, flush: bool = True) -> datetime | None:
        """Return the time before which readings have expired, or None if none have."""
        return self._read(_meters.horizon(), Deadline(deadline), flush)

    def meters(self, tenant: Name, *, deadline: float | None = None, flush: bool = True) -> list[MeterNames]:
        """Return the meters of a tenant. A list that the service has cut short is inexact."""
        return self._read(_meters.meters(tenant), Deadline(deadline), flush)

    def meter(
        self,
        tenant: Name,
        meter: str,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str | None = None,
        measure: MeterMeasure = "sum",
        of: str | None = None,
        by: str | Iterable[str] = (),
        where: Where | None = None,
        top: int | None = None,
        page_size: int | None = None,
        deadline: float | None = None,
        flush: bool = True,
    ) -> MeterUsage:
        """Return the amounts of a meter in a period, with the groups of all pages.

        The period is given as for `usage`, but may begin and end at any millisecond.
        `where={"model": ["large", None], "region": "eu"}` selects the large model or none, in that region.
        `measure="distinct", of="user"` counts each user once per bucket, group and total.
        `by="user", top=10` returns only the ten greatest groups, greatest first; the total still covers all users.
        Convert a digest with `int` before any arithmetic: `Decimal` rounds results to 28 digits by default.
        """
        period = _reads.period(start, end, step, tz, measure)
        read = _meters.meter(tenant, meter, _meters.selection(period, by, where, page_size, of, top))
        limit = Deadline(deadline)
        usage = self._read(read, limit, flush)
        while read.has_more:
            usage.groups.extend(self._read(read, limit, flush).groups)
        return usage

    def meter_by_tenant(
        self,
        meter: str,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str | None = None,
        measure: MeterMeasure = "sum",
        of: str | None = None,
        by: str | Iterable[str] = (),
        where: Where | None = None,
        top: int | None = None,
        at_least: Amount | None = None,
        prefix: Name = "",
        page_size: int | None = None,
        deadline: float | None = None,
        flush: bool = True,
    ) -> Iterator[MeterUsage]:
        """Iterate over the tenants that have a meter, or a total of `at_least`, each with all its groups.

        `top=10` yields only the ten greatest tenants, greatest first, and excludes `by`.
        """
        selection = _meters.selection(_reads.period(start, end, step, tz, measure), by, where, page_size, of, top)
        return self._pages(_meters.meter_by_tenant(meter, prefix, at_least, selection), Deadline(deadline), flush)

    def meter_total(
        self,
        meter: str,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str | None = None,
        measure: TotalMeasure = "sum",
        by: str | Iterable[str] = (),
        where: Where | None = None,
        top: int | None = None,
        prefix: Name = "",
        deadline: float | None = None,
        flush: bool = True,
    ) -> MeterTotal:
        """Add up a meter over the tenants that the key may read. `top` keeps only the greatest groups of `by`."""
        selection = _meters.selection(_reads.period(start, end, step, tz, measure), by, where, None, top=top)
        return self._read(_meters.meter_total(meter, prefix, selection), Deadline(deadline), flush)

    def _pages(self, read: _reads.Read[list[T]], deadline: Deadline, flush: bool) -> Iterator[T]:
        while read.has_more:
            yield from self._read(read, deadline, flush)

    def _read(self, read: _reads.Read[T], deadline: Deadline, flush: bool) -> T:
        self._sender.check_open()
        if flush:
            self._sender.flush_for_read(read.concerns, deadline)
        params = self._transport.session.params()
        try:
            return read.accept(self._ask(read, params, deadline))
        except (RequestError, InexactError) as error:
            result = read.accept(self._ask(read, with_one_token(params, error), deadline))
            self._transport.session.fall_back()
            return result

    def _ask(self, read: _reads.Read[T], session: Json, deadline: Deadline) -> Json:
        for _ in self._transport.urls:
            answer = self._transport.request("GET", read.path, "exact", **self._request(read, session, deadline))
            if answer.get("exact"):
                break
            self._transport.prefer_next()
        return answer


class AsyncClient(_Base):
    """`Client` for asyncio. A thread posts, so neither a cancelled call nor the end of the loop loses queued items."""

    async def __aenter__(self: T) -> T:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.aclose()

    async def add(self, tenant: Name, id: Name, time: datetime | None = None) -> None:
        """Queue an item, or with `time` an event. With a spool, it is in a file when this returns.

        Raises `DeliveryError`, with this item, if it is far too long, and `SpoolError` if the spool cannot take it.
        Without a spool, it also raises if the queue stays full, or once `max_pending` failures are uncollected.
        """
        row = _row(tenant, id, time)
        if not self._sender.offer(row):
            await self._sender.aoffer_when_room(row)

    async def flush(self) -> None:
        """Wait until everything added so far is durable, or raise `DeliveryError` with what is not.

        Items that stay for a retry raise `KeptError`, and readings that lost to another version `ConflictError`.
        It also makes one attempt at what other clients have left in a spool.
        """
        await self._sender.aflush()

    async def aclose(self) -> None:
        """Settle this process's open reservations, flush, and close the connections.

        Items that are not delivered within `retry_for` stay in a spool, which the `KeptError` names.
        """
        self._sender.close()
        settle_open(self._sender)
        try:
            await self._sender.aflush(is_last=True)
        finally:
            _ending.end()
            await self._transport.aclose()

    async def void(self, tenant: Name, ids: Name | Iterable[Name]) -> None:
        """Take one id or many out of the count and every period, durably, even if they are added later.

        Raises `DeliveryError` with the ids of this call whose voids were not acknowledged.
        """
        await asyncio.to_thread(self._void, _voids(tenant, ids))

    async def erase(self, tenant: Name) -> None:
        """Send what is queued, then erase a tenant durably. Its items are invalid from then on."""
        path, names = self._tenant_route(tenant)
        await self._sender.adrain()
        headers = self._transport.session.headers()
        answer = await self._transport.arequest("DELETE", path, "erased", params=names, headers=headers)
        self._accept_erasure(headers, answer)
        await asyncio.to_thread(self._sender.discard, text(tenant))

    async def reopen(self, tenant: Name) -> bool:
        """Send what is queued, then give an erased name back, empty. That may take minutes; a cluster refuses it.

        Returns False if the last attempt found it not erased.
        """
        path, names = self._tenant_route(tenant, "/reopen")
        await self._sender.adrain()
        is_clear = await asyncio.to_thread(self._discard_if_erased, text(tenant))
        timeout = httpx.Timeout(self._transport.timeout, read=self._transport.timeout + PURGE_TIMEOUT_S)
        reopened = _reopened(await self._transport.arequest("POST", path, "reopened", params=names, timeout=timeout))
        if reopened and not is_clear:
            await asyncio.to_thread(self._sender.discard, text(tenant))
        return reopened

    async def count(self, tenant: Name, *, deadline: float | None = None, flush: bool = True) -> int:
        """Return the number of distinct ids of a tenant."""
        return await self._read(_reads.count(tenant), Deadline(deadline), flush)

    async def counts(
        self, tenants: Iterable[Name], *, deadline: float | None = None, flush: bool = True
    ) -> list[TenantCount]:
        """Return the counts of tenants. A long list takes several requests, and so is not of one moment."""
        parts: list[list[TenantCount] | InexactError] = []
        limit = Deadline(deadline)
        for read in _reads.counts(tenants):
            try:
                parts.append(await self._read(read, limit, flush and not parts))
            except InexactError as error:
                parts.append(error)
        return _reads.merge(parts)

    async def lookup(self, tenant: Name, id: Name, *, deadline: float | None = None, flush: bool = True) -> Lookup:
        """Return whether an id is counted."""
        return await self._read(_reads.lookup(tenant, id), Deadline(deadline), flush)

    async def usage(
        self,
        tenant: Name,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str | None = None,
        measure: Measure = "distinct",
        window: int | None = None,
        deadline: float | None = None,
        flush: bool = True,
    ) -> Usage:
        """Return the usage from `start` until before `end`, or now. Dates and naive times are in the zone `tz`.

        Without `tz`, the zone is that of a `ZoneInfo` in `start`, or else its offset, or else UTC. With `window`, each
        bucket counts the ids of so many steps that end with it; that needs `step`, and the measure `distinct`.
        """
        read = _reads.usage(tenant, _reads.period(start, end, step, tz, measure), window)
        return await self._read(read, Deadline(deadline), flush)

    async def cohorts(
        self,
        tenant: Name,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str | None = None,
        deadline: float | None = None,
        flush: bool = True,
    ) -> Cohorts:
        """Return how many of each bucket's new ids came back. The period is given as for `usage`, up to 100 buckets."""
        read = _reads.cohorts(tenant, _reads.period(start, end, step, tz, None))
        return await self._read(read, Deadline(deadline), flush)

    def tenants(
        self, prefix: Name = "", *, page_size: int | None = None, deadline: float | None = None, flush: bool = True
    ) -> AsyncIterator[TenantCount]:
        """Iterate over the tenants in byte order, reading page by page."""
        return self._pages(_reads.tenants(prefix, page_size), Deadline(deadline), flush)

    def usage_by_tenant(
        self,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str | None = None,
        measure: Measure = "distinct",
        window: int | None = None,
        prefix: Name = "",
        page_size: int | None = None,
        deadline: float | None = None,
        flush: bool = True,
    ) -> AsyncIterator[Usage]:
        """Iterate over the usage of all tenants in one period, reading page by page."""
        period = _reads.period(start, end, step, tz, measure)
        return self._pages(_reads.usage_by_tenant(prefix, page_size, period, window), Deadline(deadline), flush)

    async def add_reading(
        self,
        tenant: Name,
        id: Name,
        values: Mapping[str, Amount | None],
        time: datetime | None = None,
        dimensions: Mapping[str, Dimension] | None = None,
        revision: int = 0,
    ) -> None:
        """Queue amounts by meter, as `add` queues an item. Of those with one id, the greatest revision counts.

        Without `time`, revision 0 gets the present one, and a greater revision is an error. Raises `TypeError` or
        `ValueError` for an invalid value, dimension or revision.
        """
        tenant, id, _ = _row(tenant, id, time)
        row = self._reading_row(tenant, id, amounts(values, time, dimensions, revision))
        if not self._sender.offer(row):
            await self._sender.aoffer_when_room(row)

    async def spend(
        self,
        tenant: Name,
        id: Name,
        values: Mapping[str, Amount | None],
        time: datetime | None = None,
        dimensions: Mapping[str, Dimension] | None = None,
        *,
        limits: Iterable[Limit],
        deadline: float | None = None,
    ) -> SpendResult:
        """Store a reading only if it fits its limits, of which there may be 16. A refusal is a result that is false.

        The tenant's queued readings are delivered first. Raises `SpendError` if there is no decision within `deadline`
        seconds. If the result or error has `may_count`, or the call is cancelled, cancel the spend by posting zeros at
        revision 1.
        """
        self._sender.check_open()
        spend = Spend(self._transport, self._sender, _item(tenant, id, time), values, dimensions, limits)
        return await spend.asend(Deadline(deadline))

    def reserve(
        self,
        tenant: Name,
        estimate: Mapping[str, Amount | None],
        *,
        limits: Iterable[Limit],
        id: Name | None = None,
        dimensions: Mapping[str, Dimension] | None = None,
        release_after: float = RELEASE_AFTER_S,
        deadline: float | None = RESERVE_DEADLINE_S,
        fail_open: bool = False,
    ) -> AbstractAsyncContextManager[Reservation, None]:
        """`Client.reserve` for `async with`. A cancellation settles too. Another task may leave the block."""
        terms = ReserveTerms(limits, release_after, deadline, fail_open)
        return AsyncBlock(self._transport, self._sender, _reserved_item(tenant, id), estimate, dimensions, terms)

    async def void_readings(self, tenant: Name, ids: Name | Iterable[Name]) -> None:
        """Take the readings of one id or many out of all meters, whatever their revision. Raises as `void` does."""
        await asyncio.to_thread(self._void, _voids(tenant, ids), "/readings/voids")

    async def lookup_reading(
        self, tenant: Name, id: Name, *, deadline: float | None = None, flush: bool = True
    ) -> ReadingLookup:
        """Return what counts of the readings with an id."""
        return await self._read(_meters.lookup(tenant, id), Deadline(deadline), flush)

    def readings(
        self,
        tenant: Name,
        start: date | str | None = None,
        end: date | str | None = None,
        *,
        tz: str | None = None,
        meter: str | Iterable[str] | None = None,
        where: Where | None = None,
        order: Order = "asc",
        page_size: int | None = None,
        deadline: float | None = None,
        flush: bool = True,
    ) -> AsyncIterator[ListedReading]:
        """Iterate over a tenant's readings by time, reading page by page. `start` defaults to the `horizon`.

        The period and `where` are given as for `meter`. The argument `meter`, one name or many, leaves out the values
        of other meters, and readings that have only those.
        """
        selection = _meters.selection(_reads.period(start, end, None, tz, None), (), where, page_size)
        read = _meters.readings(tenant, meter, order, selection, self._transport.warnings.warn)
        return self._pages(read, Deadline(deadline), flush)

    async def horizon(self, *, deadline: float | None = None, flush: bool = True) -> datetime | None:
        """Return the time before which readings have expired, or None if none have."""
        return await self._read(_meters.horizon(), Deadline(deadline), flush)

    async def meters(self, tenant: Name, *, deadline: float | None = None, flush: bool = True) -> list[MeterNames]:
        """Return the meters of a tenant. A list that the service has cut short is inexact."""
        return await self._read(_meters.meters(tenant), Deadline(deadline), flush)

    async def meter(
        self,
        tenant: Name,
        meter: str,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str | None = None,
        measure: MeterMeasure = "sum",
        of: str | None = None,
        by: str | Iterable[str] = (),
        where: Where | None = None,
        top: int | None = None,
        page_size: int | None = None,
        deadline: float | None = None,
        flush: bool = True,
    ) -> MeterUsage:
        """Return the amounts of a meter in a period, with the groups of all pages.

        The period is given as for `usage`, but may begin and end at any millisecond.
        `where={"model": ["large", None], "region": "eu"}` selects the large model or none, in that region.
        `measure="distinct", of="user"` counts each user once per bucket, group and total.
        `by="user", top=10` returns only the ten greatest groups, greatest first; the total still covers all users.
        Convert a digest with `int` before any arithmetic: `Decimal` rounds results to 28 digits by default.
        """
        period = _reads.period(start, end, step, tz, measure)
        read = _meters.meter(tenant, meter, _meters.selection(period, by, where, page_size, of, top))
        limit = Deadline(deadline)
        usage = await self._read(read, limit, flush)
        while read.has_more:
            usage.groups.extend((await self._read(read, limit, flush)).groups)
        return usage

    def meter_by_tenant(
        self,
        meter: str,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str | None = None,
        measure: MeterMeasure = "sum",
        of: str | None = None,
        by: str | Iterable[str] = (),
        where: Where | None = None,
        top: int | None = None,
        at_least: Amount | None = None,
        prefix: Name = "",
        page_size: int | None = None,
        deadline: float | None = None,
        flush: bool = True,
    ) -> AsyncIterator[MeterUsage]:
        """Iterate over the tenants that have a meter, or a total of `at_least`, each with all its groups.

        `top=10` yields only the ten greatest tenants, greatest first, and excludes `by`.
        """
        selection = _meters.selection(_reads.period(start, end, step, tz, measure), by, where, page_size, of, top)
        return self._pages(_meters.meter_by_tenant(meter, prefix, at_least, selection), Deadline(deadline), flush)

    async def meter_total(
        self,
        meter: str,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str | None = None,
        measure: TotalMeasure = "sum",
        by: str | Iterable[str] = (),
        where: Where | None = None,
        top: int | None = None,
        prefix: Name = "",
        deadline: float | None = None,
        flush: bool = True,
    ) -> MeterTotal:
        """Add up a meter over the tenants that the key may read. `top` keeps only the greatest groups of `by`."""
        selection = _meters.selection(_reads.period(start, end, step, tz, measure), by, where, None, top=top)
        return await self._read(_meters.meter_total(meter, prefix, selection), Deadline(deadline), flush)

    async def _pages(self, read: _reads.Read[list[T]], deadline: Deadline, flush: bool) -> AsyncIterator[T]:
        while read.has_more:
            for row in await self._read(read, deadline, flush):
                yield row

    async def _read(self, read: _reads.Read[T], deadline: Deadline, flush: bool) -> T:
        self._sender.check_open()
        return await deadline.bound(self._flush_and_ask(read, deadline, flush))

    async def _flush_and_ask(self, read: _reads.Read[T], deadline: Deadline, flush: bool) -> T:
        if flush:
            await self._sender.aflush_for_read(read.concerns, deadline)
        params = self._transport.session.params()
        try:
            return read.accept(await self._ask(read, params, deadline))
        except (RequestError, InexactError) as error:
            result = read.accept(await self._ask(read, with_one_token(params, error), deadline))
            self._transport.session.fall_back()
            return result

    async def _ask(self, read: _reads.Read[T], session: Json, deadline: Deadline) -> Json:
        for _ in self._transport.urls:
            answer = await self._transport.arequest("GET", read.path, "exact", **self._request(read, session, deadline))
            if answer.get("exact"):
                break
            self._transport.prefer_next()
        return answer
