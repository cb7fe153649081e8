"""The blocking client and the async one, which differ only in how they wait."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from datetime import date, datetime
from typing import TypeVar

import httpx

from . import _reads
from ._delivery import Row, deliver, fail
from ._queue import Queue
from ._routes import Route
from ._session import with_one_token
from ._transport import Json, Transport
from ._types import DeliveryError, InexactError, Lookup, Measure, RequestError, Step, TenantCount, Usage

# Above the length of any valid tenant and id together. This bounds memory; the service checks the rest.
ITEM_CHARS_MAX = 3072
# How long the service may scan for a read of usage.
SCAN_TIMEOUT_S = 60
# How long it may purge for a reopening.
PURGE_TIMEOUT_S = 3600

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
    ) -> None:
        """Create a client. It connects on first use.

        Args:
            url: The service, or the coordinators of one cluster.
            key: The API key.
            batch_size: The most items in a post.
            max_age: Seconds that an item waits for its batch to fill.
            max_pending: The number of unacknowledged items at which `add` waits.
            timeout: Seconds of silence after which an attempt fails. A read of usage gets a minute more.
            retry_for: Seconds for which a request is retried.
            strong: Whether reads also include what other clients have posted to other coordinators.
            ssl_context: For a private certificate authority or a client certificate.
        """
        if not (batch_size >= 1 and max_pending >= 1 and timeout > 0 and max_age >= 0 and retry_for >= 0):
            raise ValueError("batch_size, max_pending and timeout must be positive, max_age and retry_for at least 0")
        self._transport = Transport([url] if isinstance(url, str) else url, key, timeout, retry_for, ssl_context)
        self._queue = Queue(self._transport, batch_size, max_age, max_pending)
        self._batch_size = batch_size
        if strong:
            self._transport.session.fall_back()

    def _request(self, read: _reads.Read[T], session: Json) -> Json:
        self._queue.check_open()
        params = {**read.params, **session}
        return {
            "params": {name: value for name, value in params.items() if value is not None},
            "timeout": self._transport.timeout + (SCAN_TIMEOUT_S if "from" in params else 0),
        }

    def _void(self, rows: list[Row]) -> None:
        self._queue.check_open()
        if failures := deliver(self._transport, rows, self._batch_size, void=True):
            raise DeliveryError(failures)

    def _tenant_route(self, tenant: str, action: str = "") -> Route:
        self._queue.check_open()
        return _reads.route("/tenants/{tenant}" + action, "/tenant" + action, tenant=tenant)

    def _accept_erasure(self, headers: dict[str, str], answer: Json) -> None:
        if answer.get("erased") is not True or not answer.get("token"):
            raise RequestError("the response is not from Headcount", 200)
        self._transport.session.record(headers, answer)


def _reopened(answer: Json) -> bool:
    reopened = answer.get("reopened")
    if not isinstance(reopened, bool):
        raise RequestError("the response is not from Headcount", 200)
    return reopened


def _voids(tenant: str, ids: str | int | Iterable[str | int]) -> list[Row]:
    # Each byte would be voided as a number.
    if isinstance(ids, (bytes, bytearray, memoryview)):
        raise TypeError("an id must be str or int, not bytes")
    tenant = _reads.text(tenant)
    return [(tenant, _reads.text(id), None) for id in ([ids] if isinstance(ids, (str, int)) else ids)]


def _row(tenant: str, id: str | int, time: datetime | None) -> Row:
    if type(tenant) is not str or type(id) is not str:
        tenant, id = _reads.text(tenant), _reads.text(id)
    if time is not None:
        if not isinstance(time, datetime):
            raise TypeError(f"time must be a datetime, not {type(time).__name__}")
        if time.utcoffset() is None:
            raise ValueError("time needs a time zone, as in datetime.now(timezone.utc)")
    if len(tenant) + len(id) > ITEM_CHARS_MAX:
        error = RequestError("a tenant has at most 256 characters, and an id 512", 422)
        raise DeliveryError(fail([(tenant, id, time)], error))
    return tenant, id, time


class Client(_Base):
    """A client that batches, retries and fails over. Threads may share it, and it survives `fork`.

    Reads flush first and are exact, or raise `DeliveryError`, `RequestError` or `InexactError`.
    """

    def __enter__(self: T) -> T:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def add(self, tenant: str, id: str | int, time: datetime | None = None) -> None:
        """Queue an item, or with `time` an event. Wait while the queue is full.

        Raises `DeliveryError`, with this item too, if it is far too long or `max_pending` failures are uncollected.
        """
        row = _row(tenant, id, time)
        while settled := self._queue.offer(row):
            self._queue.wait(settled)

    def flush(self) -> None:
        """Wait until everything added so far is durable, or raise `DeliveryError` with what is not."""
        self._queue.flush()

    def close(self) -> None:
        """Flush, and close the connections."""
        self._queue.close()
        self.flush()

    def void(self, tenant: str, ids: str | int | Iterable[str | int]) -> None:
        """Take one id or many out of the count and every period, durably, even if they are added later.

        Raises `DeliveryError` with the ids of this call whose voids were not acknowledged.
        """
        self._void(_voids(tenant, ids))

    def erase(self, tenant: str) -> None:
        """Send what is queued, then erase a tenant durably. Its items are invalid from then on."""
        path, names = self._tenant_route(tenant)
        self._queue.drain()
        headers = self._transport.session.headers()
        self._accept_erasure(headers, self._transport.request("DELETE", path, params=names, headers=headers))

    def reopen(self, tenant: str) -> bool:
        """Send what is queued, then give an erased name back, empty. That may take minutes; a cluster refuses it.

        Returns False if the last attempt found it not erased.
        """
        path, names = self._tenant_route(tenant, "/reopen")
        self._queue.drain()
        timeout = httpx.Timeout(self._transport.timeout, read=self._transport.timeout + PURGE_TIMEOUT_S)
        return _reopened(self._transport.request("POST", path, params=names, timeout=timeout))

    def count(self, tenant: str) -> int:
        """Return the number of distinct ids of a tenant."""
        return self._read(_reads.count(tenant))

    def counts(self, tenants: Iterable[str]) -> list[TenantCount]:
        """Return the counts of up to 1,000 tenants at one moment."""
        read = _reads.counts(tenants)
        return self._read(read) if read.has_more else []

    def lookup(self, tenant: str, id: str | int) -> Lookup:
        """Return whether an id is counted."""
        return self._read(_reads.lookup(tenant, id))

    def usage(
        self,
        tenant: str,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str = "UTC",
        measure: Measure = "distinct",
    ) -> Usage:
        """Return the usage from `start` until before `end`, or now. Dates and naive times are in the zone `tz`."""
        return self._read(_reads.usage(tenant, _reads.period(start, end, step, tz, measure)))

    def tenants(self, prefix: str = "", *, page_size: int | None = None) -> Iterator[TenantCount]:
        """Iterate over the tenants in byte order, reading page by page."""
        return self._pages(_reads.tenants(prefix, page_size))

    def usage_by_tenant(
        self,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str = "UTC",
        measure: Measure = "distinct",
        prefix: str = "",
        page_size: int | None = None,
    ) -> Iterator[Usage]:
        """Iterate over the usage of all tenants in one period, reading page by page."""
        return self._pages(_reads.usage_by_tenant(prefix, page_size, _reads.period(start, end, step, tz, measure)))

    def _pages(self, read: _reads.Read[list[T]]) -> Iterator[T]:
        while read.has_more:
            yield from self._read(read)

    def _read(self, read: _reads.Read[T]) -> T:
        self.flush()
        params = self._transport.session.params()
        try:
            return read.accept(self._ask(read, params))
        except (RequestError, InexactError) as error:
            result = read.accept(self._ask(read, with_one_token(params, error)))
            self._transport.session.fall_back()
            return result

    def _ask(self, read: _reads.Read[T], session: Json) -> Json:
        for _ in self._transport.urls:
            answer = self._transport.request("GET", read.path, **self._request(read, session))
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

    async def add(self, tenant: str, id: str | int, time: datetime | None = None) -> None:
        """Queue an item, or with `time` an event. Wait while the queue is full.

        Raises `DeliveryError`, with this item too, if it is far too long or `max_pending` failures are uncollected.
        """
        row = _row(tenant, id, time)
        while settled := self._queue.offer(row):
            await self._queue.async_wait(settled)

    async def flush(self) -> None:
        """Wait until everything added so far is durable, or raise `DeliveryError` with what is not."""
        await self._queue.aflush()

    async def aclose(self) -> None:
        """Flush, and close the connections."""
        self._queue.close()
        try:
            await self.flush()
        finally:
            await self._transport.aclose()

    async def void(self, tenant: str, ids: str | int | Iterable[str | int]) -> None:
        """Take one id or many out of the count and every period, durably, even if they are added later.

        Raises `DeliveryError` with the ids of this call whose voids were not acknowledged.
        """
        await asyncio.to_thread(self._void, _voids(tenant, ids))

    async def erase(self, tenant: str) -> None:
        """Send what is queued, then erase a tenant durably. Its items are invalid from then on."""
        path, names = self._tenant_route(tenant)
        await self._queue.adrain()
        headers = self._transport.session.headers()
        self._accept_erasure(headers, await self._transport.arequest("DELETE", path, params=names, headers=headers))

    async def reopen(self, tenant: str) -> bool:
        """Send what is queued, then give an erased name back, empty. That may take minutes; a cluster refuses it.

        Returns False if the last attempt found it not erased.
        """
        path, names = self._tenant_route(tenant, "/reopen")
        await self._queue.adrain()
        timeout = httpx.Timeout(self._transport.timeout, read=self._transport.timeout + PURGE_TIMEOUT_S)
        return _reopened(await self._transport.arequest("POST", path, params=names, timeout=timeout))

    async def count(self, tenant: str) -> int:
        """Return the number of distinct ids of a tenant."""
        return await self._read(_reads.count(tenant))

    async def counts(self, tenants: Iterable[str]) -> list[TenantCount]:
        """Return the counts of up to 1,000 tenants at one moment."""
        read = _reads.counts(tenants)
        return await self._read(read) if read.has_more else []

    async def lookup(self, tenant: str, id: str | int) -> Lookup:
        """Return whether an id is counted."""
        return await self._read(_reads.lookup(tenant, id))

    async def usage(
        self,
        tenant: str,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str = "UTC",
        measure: Measure = "distinct",
    ) -> Usage:
        """Return the usage from `start` until before `end`, or now. Dates and naive times are in the zone `tz`."""
        return await self._read(_reads.usage(tenant, _reads.period(start, end, step, tz, measure)))

    def tenants(self, prefix: str = "", *, page_size: int | None = None) -> AsyncIterator[TenantCount]:
        """Iterate over the tenants in byte order, reading page by page."""
        return self._pages(_reads.tenants(prefix, page_size))

    def usage_by_tenant(
        self,
        start: date | str,
        end: date | str | None = None,
        *,
        step: Step | None = None,
        tz: str = "UTC",
        measure: Measure = "distinct",
        prefix: str = "",
        page_size: int | None = None,
    ) -> AsyncIterator[Usage]:
        """Iterate over the usage of all tenants in one period, reading page by page."""
        return self._pages(_reads.usage_by_tenant(prefix, page_size, _reads.period(start, end, step, tz, measure)))

    async def _pages(self, read: _reads.Read[list[T]]) -> AsyncIterator[T]:
        while read.has_more:
            for row in await self._read(read):
                yield row

    async def _read(self, read: _reads.Read[T]) -> T:
        await self.flush()
        params = self._transport.session.params()
        try:
            return read.accept(await self._ask(read, params))
        except (RequestError, InexactError) as error:
            result = read.accept(await self._ask(read, with_one_token(params, error)))
            self._transport.session.fall_back()
            return result

    async def _ask(self, read: _reads.Read[T], session: Json) -> Json:
        for _ in self._transport.urls:
            answer = await self._transport.arequest("GET", read.path, **self._request(read, session))
            if answer.get("exact"):
                break
            self._transport.prefer_next()
        return answer
