"""The requests of reads, and what their answers mean."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import date
from typing import Generic, TypeVar
from urllib.parse import urlencode

from ._names import text, texts
from ._routes import Route, choose
from ._rows import Concern
from ._times import boundary, instant
from ._transport import Json
from ._types import Bucket, Cohort, Cohorts, InexactError, Lookup, Name, RequestError, Step, TenantCount, Usage

# The length of the names in one query. With the tokens, that stays below the 8 KiB that nginx takes.
NAMES_BYTES_MAX = 3500

T = TypeVar("T")


@dataclass
class Read(Generic[T]):
    path: str
    decode: Callable[[Json], T]
    params: Json
    concerns: Concern
    has_more: bool = True

    def accept(self, answer: Json) -> T:
        """Return the result if it is exact, and move to the next page."""
        with understood():
            result = self.decode(answer)
        if answer.get("exact") is not True or answer.get("truncated"):
            raise InexactError(result)
        cursor = answer.get("next_cursor")
        self.has_more = cursor is not None
        if self.has_more:
            if cursor == self.params.get("cursor"):
                raise RequestError("a page repeats; check that no proxy ignores the query", 200)
            self.params["cursor"] = cursor
            # The default end of a period moves every quarter of an hour.
            if (rows := answer.get("tenants", [answer])) and (buckets := rows[0].get("buckets")):
                self.params["to"] = buckets[-1]["to"]
        return result


@contextlib.contextmanager
def understood() -> Iterator[None]:
    """Take an answer of another shape for that of something else."""
    try:
        yield
    except (LookupError, TypeError, ValueError, ArithmeticError) as error:
        raise RequestError("the response is not from Headcount", 200, foreign=True) from error


def count(tenant: Name) -> Read[int]:
    path, names = route("/items/{tenant}/count", "/counts", tenant=tenant)
    return Read(path, lambda answer: (answer["counts"][0] if names else answer)["count"], {**names}, ids_of(tenant))


def counts(tenants: Iterable[Name]) -> list[Read[list[TenantCount]]]:
    """Return as many reads as the names need."""
    if isinstance(tenants, str):
        raise TypeError("give a list of tenants, or call count()")
    parts: list[list[str]] = []
    room = 0
    for name in map(encodable, texts(tenants)):
        size = len(urlencode({"tenant": name})) + len("&")
        if size > room:
            parts.append([])
            room = NAMES_BYTES_MAX
        parts[-1].append(name)
        room -= size
    concerns = {(name, False) for part in parts for name in part}.__contains__
    return [Read("/counts", lambda answer: _counts(answer["counts"]), {"tenant": part}, concerns) for part in parts]


def merge(parts: list[list[TenantCount] | InexactError]) -> list[TenantCount]:
    """Join the results of `counts`. The whole is exact only if each part is."""
    rows = [row for part in parts for row in (part.answer if isinstance(part, InexactError) else part)]
    if any(isinstance(part, InexactError) for part in parts):
        raise InexactError(rows)
    return rows


def lookup(tenant: Name, id: Name) -> Read[Lookup]:
    path, names = route("/items/{tenant}/ids/{id}", "/tenant/item", tenant=tenant, id=id)
    return Read(path, _lookup, {**names}, ids_of(tenant))


def usage(tenant: Name, period: Json, window: int | None) -> Read[Usage]:
    path, names = route("/items/{tenant}/usage", "/tenant/usage", tenant=tenant)
    return Read(path, _usage, {**names, **period, "window": window}, ids_of(tenant))


def cohorts(tenant: Name, period: Json) -> Read[Cohorts]:
    path, names = route("/items/{tenant}/cohorts", "/tenant/cohorts", tenant=tenant)
    return Read(path, _cohorts, {**names, **period}, ids_of(tenant))


def tenants(prefix: Name, limit: int | None) -> Read[list[TenantCount]]:
    params = {"prefix": encodable(prefix), "limit": limit}
    return Read("/tenants", lambda page: _counts(page["tenants"]), params, begins_with(prefix))


def usage_by_tenant(prefix: Name, limit: int | None, period: Json, window: int | None) -> Read[list[Usage]]:
    params = {**period, "window": window, "prefix": encodable(prefix), "limit": limit}
    return Read("/usage", _usages, params, begins_with(prefix))


def period(
    start: date | str | None, end: date | str | None, step: Step | None, tz: str | None, measure: str | None
) -> Json:
    first, last = (at.isoformat() if isinstance(at, date) else at for at in (start, end))
    return {"from": first, "to": last, "step": step, "tz": _zone(start) if tz is None else tz, "measure": measure}


def _zone(at: date | str | None) -> str | None:
    """Return the IANA name of a zone of `zoneinfo` or pytz. The offset alone would miss daylight saving time."""
    zone = getattr(at, "tzinfo", None)
    name: str | None = getattr(zone, "key", None) or getattr(zone, "zone", None)
    # These are files of the system's database, but no names of IANA.
    return name.removeprefix("posix/").removeprefix("right/") if name and name != "localtime" else None


def ids_of(tenant: Name) -> Concern:
    return {(text(tenant), False)}.__contains__


def begins_with(prefix: Name) -> Concern:
    """A list of tenants also has those with only readings."""
    start = text(prefix)
    return lambda topic: topic[0].startswith(start)


def encodable(name: Name) -> str:
    try:
        return text(name).encode().decode()
    except UnicodeEncodeError:
        raise RequestError(f"{name!r} has a lone surrogate, which no tenant or id has", 400) from None


def route(by_path: str, by_query: str, **names: Name) -> Route:
    return choose(by_path, by_query, **{key: encodable(name) for key, name in names.items()})


def _lookup(answer: Json) -> Lookup:
    return Lookup(answer["counted"], answer.get("voided", False), answer.get("erased", False))


def _counts(rows: list[Json]) -> list[TenantCount]:
    return [TenantCount(row["tenant"], row["count"], row.get("erased", False)) for row in rows]


def _usage(row: Json) -> Usage:
    buckets = [Bucket(boundary(it["from"]), boundary(it["to"]), it["count"]) for it in row["buckets"]]
    erased, warnings = row.get("erased", False), row.get("warnings", [])
    return Usage(row["tenant"], row["total"], buckets, erased, warnings, row.get("window"))


def _usages(page: Json) -> list[Usage]:
    window, warnings = page.get("window"), page.get("warnings", ())
    return [_usage({"window": window, "warnings": list(warnings), **row}) for row in page["tenants"]]


def _cohorts(answer: Json) -> Cohorts:
    rows = [Cohort(instant(it["from"]), instant(it["to"]), it["active"]) for it in answer["cohorts"]]
    return Cohorts(answer["tenant"], rows, answer.get("erased", False), answer.get("warnings", []))
