"""The requests about readings and meters, and what their answers mean.

Invariant: an amount never passes through a float, and a tenant comes once, with all its groups.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from urllib.parse import quote

from . import _readings
from ._log import log
from ._names import text
from ._reads import Read, encodable, route, understood
from ._rows import Concern
from ._times import boundary, instant
from ._transport import Json
from ._types import (
    Amount,
    ListedReading,
    MeterBucket,
    MeterGroup,
    MeterNames,
    MeterTotal,
    MeterUsage,
    MeterValue,
    Name,
    Order,
    ReadingLookup,
    RequestError,
    Where,
)

# The greatest `limit`, and the default here: each page of a meter's groups costs the service a whole read.
PAGE_SIZE_MAX = 10_000


@dataclass
class _InvoiceRun(Read[list[MeterUsage]]):
    # The last tenant so far, whose groups may continue.
    last: MeterUsage | None = None

    def accept(self, answer: Json) -> list[MeterUsage]:
        begun = super().accept(answer)
        with understood():
            for row in filter(_continues, answer["tenants"]):
                if self.last is None or self.last.tenant != row["tenant"]:
                    raise RequestError("a page continues a tenant that has not begun", 200)
                self.last.groups.extend(_groups(row))
        whole = [self.last, *begun] if self.last else begun
        self.last = whole.pop() if whole and self.has_more else None
        return whole


def lookup(tenant: Name, id: Name) -> Read[ReadingLookup]:
    path, names = route("/items/{tenant}/readings/{id}", "/tenant/reading", tenant=tenant, id=id)
    return Read(path, _lookup, {**names}, _readings_of(tenant))


def readings(
    tenant: Name, meter: str | Iterable[str] | None, order: Order, params: Json, warn: Callable[[str], None]
) -> Read[list[ListedReading]]:
    def decode(page: Json) -> list[ListedReading]:
        # An entry has no place for them.
        if warnings := page.get("warnings"):
            warn("the service warns: " + "; ".join(warnings))
        return [_listed(row) for row in page["readings"]]

    chosen = None if meter is None else [_readings.name(it) for it in ([meter] if isinstance(meter, str) else meter)]
    if chosen == []:
        raise ValueError("meter needs a name; without one it would select every reading")
    path, names = route("/items/{tenant}/readings", "/tenant/readings", tenant=tenant)
    return Read(path, decode, {**names, **params, "meter": chosen, "order": order}, _readings_of(tenant))


def horizon() -> Read[datetime | None]:
    def decode(answer: Json) -> datetime | None:
        return None if answer["expired_before"] is None else instant(answer["expired_before"])

    return Read("/expire", decode, {}, lambda _: False)


def meters(tenant: Name) -> Read[list[MeterNames]]:
    path, names = route("/items/{tenant}/meters", "/tenant/meters", tenant=tenant)
    return Read(path, _names, {**names}, _readings_of(tenant))


def meter(tenant: Name, name: str, params: Json) -> Read[MeterUsage]:
    path, names = route("/items/{tenant}/meters/{meter}", "/tenant/meter", tenant=tenant, meter=_readings.name(name))
    return Read(path, lambda page: _usage(page, page), {**names, **params}, _readings_of(tenant))


def meter_by_tenant(name: str, prefix: Name, at_least: Amount | None, params: Json) -> Read[list[MeterUsage]]:
    def decode(page: Json) -> list[MeterUsage]:
        _check_meter(page, name)
        # With a mistyped name, there may be no tenant that could have them.
        if not page["tenants"] and (warnings := page.get("warnings")):
            log(logging.WARNING, "the service warns: " + "; ".join(warnings))
        return [_usage(row, page) for row in page["tenants"] if not _continues(row)]

    least = None if at_least is None else _readings.decimal("at_least", at_least)
    params = {**params, "prefix": encodable(prefix), "at_least": least}
    return _InvoiceRun(f"/meters/{quote(_readings.name(name), safe='')}", decode, params, _readings_below(prefix))


def meter_total(name: str, prefix: Name, params: Json) -> Read[MeterTotal]:
    def decode(answer: Json) -> MeterTotal:
        _check_meter(answer, name)
        return MeterTotal(Decimal(answer["total"]), _buckets(answer), _groups(answer), answer.get("warnings", []))

    # A total has no pages.
    params = {**params, "prefix": encodable(prefix), "limit": None}
    return Read(f"/meters/{quote(_readings.name(name), safe='')}/total", decode, params, _readings_below(prefix))


def selection(
    period: Json,
    by: str | Iterable[str],
    where: Where | None,
    limit: int | None,
    of: str | None = None,
    top: int | None = None,
) -> Json:
    names = ",".join(map(_readings.name, [by] if isinstance(by, str) else by))
    of = None if of is None else _readings.name(of)
    size = {"limit": PAGE_SIZE_MAX if limit is None else limit} if top is None else {"top": top}
    return {**period, "of": of, "by": names or None, "where": filters(where), **size}


def filters(where: Where | None) -> list[str]:
    result: list[str] = []
    for name, given in (where or {}).items():
        texts = [given] if isinstance(given, (str, bytes)) or not isinstance(given, Iterable) else list(given)
        if not texts:
            raise ValueError(f"where needs a value for {name!r}; without one it would select every reading")
        result += [f"{_readings.name(name)}:{_readings.dimension(name, it)}" for it in texts]
    return result


def _check_meter(answer: Json, name: str) -> None:
    """The routes of all tenants take the meter only in the path, where a proxy could change the name."""
    if answer["meter"] != name:
        raise RequestError("the response has another meter; check the proxy's paths", 200)


def _continues(row: Json) -> bool:
    return "continued" in row and row["continued"] is True


def _lookup(answer: Json) -> ReadingLookup:
    values = {
        name: MeterValue(Decimal(it["value"]), instant(it["time"]), int(it["revision"]), it["dimensions"])
        for name, it in dict(answer["meters"]).items()
    }
    return ReadingLookup(values, answer["voided"], answer.get("erased", False), answer.get("expired", {}))


def _listed(row: Json) -> ListedReading:
    values = {name: Decimal(it) for name, it in dict(row["values"]).items()}
    return ListedReading(row["id"], instant(row["time"]), int(row["revision"]), values, row["dimensions"])


def _names(answer: Json) -> list[MeterNames]:
    return [MeterNames(it["meter"], it["dimensions"]) for it in answer["meters"]]


def _usage(row: Json, page: Json) -> MeterUsage:
    total, warnings = _amount(row["total"]), list(page.get("warnings", ()))
    return MeterUsage(row["tenant"], total, _buckets(row), _groups(row), row.get("erased", False), warnings)


def _groups(row: Json) -> list[MeterGroup]:
    return [MeterGroup(it["dimensions"], _amount(it["total"]), _buckets(it)) for it in row.get("groups", ())]


def _buckets(row: Json) -> list[MeterBucket]:
    return [MeterBucket(boundary(it["from"]), boundary(it["to"]), _amount(it["value"])) for it in row["buckets"]]


def _amount(text: str | None) -> Decimal | None:
    return None if text is None else Decimal(text)


def _readings_of(tenant: Name) -> Concern:
    return {(text(tenant), True)}.__contains__


def _readings_below(prefix: Name) -> Concern:
    start = text(prefix)
    return lambda topic: topic[1] and topic[0].startswith(start)
