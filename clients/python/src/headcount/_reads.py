"""The requests of reads, and what their answers mean."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from datetime import date, datetime
from typing import Generic, TypeVar

from ._routes import Route, choose
from ._transport import Json
from ._types import Bucket, InexactError, Lookup, Measure, RequestError, Step, TenantCount, Usage

T = TypeVar("T")


@dataclass
class Read(Generic[T]):
    path: str
    decode: Callable[[Json], T]
    params: Json = field(default_factory=dict)
    has_more: bool = True

    def accept(self, answer: Json) -> T:
        """Return the result if it is exact, and move to the next page."""
        try:
            result = self.decode(answer)
        except (LookupError, TypeError, ValueError) as error:
            raise RequestError("the response is not from Headcount", 200) from error
        if answer.get("exact") is not True:
            raise InexactError(result)
        cursor = answer.get("next_cursor")
        self.has_more = cursor is not None
        if self.has_more:
            if cursor == self.params.get("cursor"):
                raise RequestError("a page repeats; check that no proxy ignores the query", 200)
            self.params["cursor"] = cursor
            # The default end of a period moves every quarter of an hour.
            if answer["tenants"] and (buckets := answer["tenants"][0].get("buckets")):
                self.params["to"] = buckets[-1]["to"]
        return result


def count(tenant: str) -> Read[int]:
    path, names = route("/items/{tenant}/count", "/counts", tenant=tenant)
    return Read(path, lambda answer: (answer["counts"][0] if names else answer)["count"], {**names})


def counts(tenants: Iterable[str]) -> Read[list[TenantCount]]:
    if isinstance(tenants, str):
        raise TypeError("give a list of tenants, or call count()")
    names = [_encodable(tenant) for tenant in tenants]
    return Read("/counts", lambda answer: _counts(answer["counts"]), {"tenant": names}, has_more=bool(names))


def lookup(tenant: str, id: str | int) -> Read[Lookup]:
    path, names = route("/items/{tenant}/ids/{id}", "/tenant/item", tenant=tenant, id=id)
    return Read(path, _lookup, {**names})


def usage(tenant: str, period: Json) -> Read[Usage]:
    path, names = route("/items/{tenant}/usage", "/tenant/usage", tenant=tenant)
    return Read(path, _usage, {**names, **period})


def tenants(prefix: str, limit: int | None) -> Read[list[TenantCount]]:
    return Read("/tenants", lambda page: _counts(page["tenants"]), {"prefix": _encodable(prefix), "limit": limit})


def usage_by_tenant(prefix: str, limit: int | None, period: Json) -> Read[list[Usage]]:
    params = {**period, "prefix": _encodable(prefix), "limit": limit}
    return Read("/usage", lambda page: [_usage(row) for row in page["tenants"]], params)


def period(start: date | str, end: date | str | None, step: Step | None, tz: str, measure: Measure) -> Json:
    first, last = (at.isoformat() if isinstance(at, date) else at for at in (start, end))
    return {"from": first, "to": last, "step": step, "tz": tz, "measure": measure}


def text(name: str | int) -> str:
    """Refuse other types: `str` would count `None`, or `5.0` apart from `5`."""
    if isinstance(name, str):
        # `str` of a member of an enum is its name, not its value.
        return str.__str__(name)
    if isinstance(name, int) and not isinstance(name, bool):
        return f"{name:d}"
    raise TypeError(f"a tenant or id must be str or int, not {type(name).__name__}")


def _encodable(name: str | int) -> str:
    try:
        return text(name).encode().decode()
    except UnicodeEncodeError:
        raise RequestError(f"{name!r} has a lone surrogate, which no tenant or id has", 400) from None


def route(by_path: str, by_query: str, **names: str | int) -> Route:
    return choose(by_path, by_query, **{key: _encodable(name) for key, name in names.items()})


def _lookup(answer: Json) -> Lookup:
    return Lookup(answer["counted"], answer.get("voided", False), answer.get("erased", False))


def _counts(rows: list[Json]) -> list[TenantCount]:
    return [TenantCount(row["tenant"], row["count"], row.get("erased", False)) for row in rows]


def _usage(row: Json) -> Usage:
    buckets = [Bucket(_instant(it["from"]), _instant(it["to"]), it["count"]) for it in row["buckets"]]
    return Usage(row["tenant"], row["total"], buckets, row.get("erased", False))


def _instant(rfc3339: str) -> datetime:
    return datetime.fromisoformat(rfc3339.replace("Z", "+00:00"))
