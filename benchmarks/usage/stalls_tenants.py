"""Generates tenants that approach two documented limits at once, and the requests to every route for them.

Invariant: at ten times the size, a tenant's data and each of its requests are about ten times as large, at most. Work
that grows a hundredfold therefore multiplies two limits.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

Json = dict[str, Any]

TENANT = "noisy"
METER = "n"
START = datetime(2025, 1, 1)
BUCKET = timedelta(minutes=15)

# The limits of docs/guides/meters.md, docs/guides/events.md and docs/reference/api.md.
ITEMS_MAX = 100_000
BODY_BYTES_MAX = 8 << 20
POST_WEIGHT_BYTES_MAX = 48 << 20
VALUES_MAX = 16
DIMENSIONS_MAX = 8
NAME_BYTES_MAX = 64
TEXT_BYTES_MAX = 512
FILTERS_MAX = 256
LOOKUPS_MAX = 256
TABLES_MAX = 64
TENANTS_MAX = 1_000
TOP_MAX = 1_000
PAGE_MAX = 10_000
BUCKETS_MAX = 10_000


class Size(NamedTuple):
    # The number of whatever a tenant can have 100,000 of, such as names or the readings of a post.
    items: int
    # The share of each smaller limit, such as the 256 filters of a read.
    share: float

    def of(self, limit: int) -> int:
        return round(limit * self.share)

    def tenth(self) -> Size:
        return Size(self.items // 10, self.share / 10)


class Request(NamedTuple):
    # The method and the path, as the OpenAPI description has them.
    route: str
    # Distinguishes the requests to one route. It does not depend on the size.
    variant: str
    target: str
    body: bytes = b""
    # The answer may exceed a limit, and then is 400. The work before that refusal still counts.
    may_be_too_large: bool = False

    @property
    def name(self) -> str:
        return f"{self.route}, {self.variant}" if self.variant else self.route


@dataclass
class Tenant:
    """What a tenant has stored, and what its requests name. Each workload enlarges two of these."""

    stored: list[Request]
    # Posted after the reads, and so with running totals. At the end, their ids are voided.
    readings: list[Json] = field(default_factory=lambda: [reading("late")])
    events: list[Json] = field(default_factory=lambda: [event("late")])
    # The first is also the id of the routes that take one.
    ids: list[str] = field(default_factory=lambda: ["0"])
    tenants: list[str] = field(default_factory=lambda: [TENANT])
    meters: list[str] = field(default_factory=lambda: [METER])
    # These match a reading whose only dimension is the user `u`.
    where: list[str] = field(default_factory=lambda: ["user:u"])
    by: list[str] = field(default_factory=lambda: ["user"])
    buckets: int = 4


def text(seed: object, length: int = NAME_BYTES_MAX) -> str:
    return hashlib.shake_128(repr(seed).encode()).hexdigest(length // 2)


def instant(bucket: int) -> str:
    return f"{(START + bucket * BUCKET).isoformat()}Z"


def event(id: object, bucket: int = 0, tenant: str = TENANT) -> Json:
    return {"tenant": tenant, "id": str(id), "time": instant(bucket)}


def reading(id: object, bucket: int = 0, tenant: str = TENANT, **fields: Any) -> Json:
    return event(id, bucket, tenant) | {"values": {METER: 1}, "dimensions": {"user": "u"}} | fields


def encode(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def request(route: str, variant: str = "", body: bytes = b"", /, **parameters: Any) -> Request:
    """Puts each parameter into the path if the route names it, and otherwise into the query."""
    path = route.split()[1]
    for name in [name for name in parameters if f"{{{name}}}" in path]:
        path = path.replace(f"{{{name}}}", quote(parameters.pop(name), safe=""))
    return Request(route, variant, f"{path}?{urlencode(parameters, doseq=True)}".rstrip("?"), body)


def posts(route: str, variant: str, items: Iterable[Json], **parameters: Any) -> list[Request]:
    """Divides the items into the largest bodies that the service accepts."""
    bodies: list[list[bytes]] = [[]]
    size = weight = 0
    for item in items:
        line = encode(item)
        # The line's own keys and punctuation exceed the 64 bytes that the service adds.
        line_weight = (1 + len(item.get("values", ()))) * len(line)
        size, weight = size + len(line) + 1, weight + line_weight
        if size >= BODY_BYTES_MAX or weight > POST_WEIGHT_BYTES_MAX or len(bodies[-1]) == ITEMS_MAX:
            bodies.append([])
            size, weight = len(line) + 1, line_weight
        bodies[-1].append(line)
    return [request(route, variant, b"[%b]" % b",".join(lines), **parameters) for lines in bodies]


def store(readings: Iterable[Json]) -> list[Request]:
    return posts("POST /readings", "first post", readings)


def spend(variant: str, id: str, *limits: Json, route: str = "POST /spend") -> Request:
    complete = [{"meter": METER, "max": 10**15} | limit for limit in limits]
    return request(route, variant, encode(reading(id, limits=complete)))


def tables(limits: Iterable[Json]) -> list[Request]:
    """Each limit gets a running total."""
    return [spend("new limit", f"table-{at}", limit) for at, limit in enumerate(limits)]


def of_users(count: int, series: str = "") -> list[Json]:
    return [reading(f"{series}{at}", dimensions={"user": f"u{at}"}) for at in range(count)]


def names_and_filters(size: Size) -> Tenant:
    """Half of the names are meters, and half are dimensions. The filters name unknown ones."""
    meters = [reading(f"m{at}", values={text(at): 1}, dimensions={}) for at in range(size.items // 2)]
    dimensions = [
        reading(at, dimensions={text((at, of)): "v" for of in range(DIMENSIONS_MAX)})
        for at in range(size.items // 2 // DIMENSIONS_MAX)
    ]
    unknown = [text(("unknown", at)) for at in range(size.of(FILTERS_MAX))]
    return Tenant(store(meters + dimensions), meters=unknown, where=[f"{name}:" for name in unknown])


def filters_and_readings(size: Size) -> Tenant:
    """All tables that a tenant may have, each with a long `where` that every reading matches."""
    lists = [[f"t{table}x{at}:" for at in range(size.of(FILTERS_MAX))] for table in range(TABLES_MAX)]
    dimensions = {f"d{at}": "v" for at in range(DIMENSIONS_MAX)}
    readings = [reading(at, dimensions=dimensions) for at in range(size.items // 2)]
    return Tenant(tables({"where": where} for where in lists), readings, where=lists[0])


def tables_and_readings(size: Size) -> Tenant:
    """Limits on distinct users. Each reading has a new user, who counts in every table."""
    limits = [{"measure": "distinct", "of": "user", "where": [f"t{at}:"]} for at in range(size.of(TABLES_MAX))]
    return Tenant(tables(limits), of_users(size.items))


def periods_and_corrections(size: Size) -> Tenant:
    """Limits for one user over overlapping periods, and a correction of every reading in them."""
    limits = [{"from": instant(-at), "to": instant(4 + at), "where": ["user:u"]} for at in range(size.of(TABLES_MAX))]
    readings = of_users(size.items // 2)
    return Tenant(store(readings) + tables(limits), [it | {"revision": 1, "time": instant(1)} for it in readings])


def meters_and_corrections(size: Size) -> Tenant:
    """One id has all the meters, and each correction changes one of them."""
    count = size.items // VALUES_MAX
    readings = [reading(0, values={text((at, of), 12): 1 for of in range(VALUES_MAX)}) for at in range(count)]
    corrections = [reading(0, values={text((at, 0), 12): 2}, revision=1 + at) for at in range(count)]
    meters = [text((at, 1), 12) for at in range(size.of(FILTERS_MAX))]
    return Tenant(store([reading(0), *readings]), corrections, meters=meters, ids=["0"] * size.of(LOOKUPS_MAX))


def ids_and_versions(size: Size) -> Tenant:
    """Many ids have one version. One id has many revisions, and then as many conflicting repeats."""
    count = size.items // 2
    revisions = [reading(0, at % 4, revision=at, dimensions={"user": f"u{at}"}) for at in range(count)]
    conflicts = [reading(0, revision=count, values={METER: count - at}) for at in range(count)]
    ids = [str(at) for at in range(size.of(LOOKUPS_MAX))]
    return Tenant(store(of_users(count) + revisions), conflicts, ids=ids)


def values_and_groups(size: Size) -> Tenant:
    """Each reading is a group of its own, with all dimensions at their greatest length."""
    by = ["user", *(f"d{at}" for at in range(1, DIMENSIONS_MAX))]
    count = size.items * PAGE_MAX // ITEMS_MAX
    readings = [reading(at, dimensions={of: text((at, of), TEXT_BYTES_MAX) for of in by}) for at in range(count)]
    where = ["user:u", *(f"user:{text(at, 200)}" for at in range(1, size.of(FILTERS_MAX)))]
    return Tenant(store(readings), by=by, where=where, ids=[str(at) for at in range(size.of(LOOKUPS_MAX))])


def groups_and_buckets(size: Size) -> Tenant:
    """Each reading has a user of its own, and the readings are spread over all buckets."""
    buckets = size.items * BUCKETS_MAX // ITEMS_MAX
    readings = [reading(at, at % buckets, dimensions={"user": f"u{at}"}) for at in range(size.items)]
    where = ["user:u", *(f"user:u{at}" for at in range(1, size.of(FILTERS_MAX)))]
    moved = [it | {"revision": 1, "time": instant(0)} for it in readings[: size.items // 2]]
    return Tenant(store(readings), moved, where=where, buckets=buckets)


def events_and_buckets(size: Size) -> Tenant:
    """Many ids have one event, and one id has many. Later, all ids get an earlier event."""
    buckets, count = size.items * BUCKETS_MAX // ITEMS_MAX, size.items // 2
    events = [event(id, 1 + at % buckets) for at in range(count) for id in (at, 0)]
    stored = posts("POST /events", "first post", events) + store([reading(0)])
    return Tenant(stored, events=[event(at) for at in range(count)], buckets=buckets)


def tenants_and_meters(size: Size) -> Tenant:
    """A key for many tenants. Each has the common meter and one of its own."""
    names = [TENANT, *(text(at, 16) for at in range(1, size.items // 2))]
    readings = [reading(0, tenant=name, values={METER: 1, f"m{name}": 1}) for name in names]
    return Tenant(
        store(readings),
        [reading(1, tenant=name) for name in names],
        [event(0, tenant=name) for name in names],
        tenants=names[: size.of(TENANTS_MAX)],
    )


def tenants_and_errors(size: Size) -> Tenant:
    """Each item is invalid, and belongs to a tenant of its own."""
    invalid = [reading("..", tenant=text(at, 16)) for at in range(size.items // 2)]
    routes = ["POST /items", "POST /events", "POST /readings"]
    stored = [it for route in routes for it in posts(route, "invalid", [reading(0), *invalid], partial="true")]
    return Tenant(stored)


WORKLOADS: dict[str, Callable[[Size], Tenant]] = {
    "names × filters": names_and_filters,
    "filters × readings": filters_and_readings,
    "tables × readings": tables_and_readings,
    "periods × corrections": periods_and_corrections,
    "meters × corrections": meters_and_corrections,
    "ids × versions": ids_and_versions,
    "values × groups": values_and_groups,
    "groups × buckets": groups_and_buckets,
    "events × buckets": events_and_buckets,
    "tenants × meters": tenants_and_meters,
    "tenants × errors": tenants_and_errors,
}


def period(buckets: int) -> Json:
    return {"from": instant(0), "to": instant(buckets)}


def meter_reads(tenant: Tenant) -> Iterator[Request]:
    whole = period(tenant.buckets) | {"meter": METER}
    steps = whole | {"step": "15m"}
    # These two are sent by two routes, because only a second read builds a running total.
    repeated: dict[str, Json] = {
        "filters": whole | {"where": tenant.where},
        "groups": whole | {"by": ",".join(tenant.by), "limit": PAGE_MAX},
    }
    others: dict[str, Json] = {
        "unknown meter": whole | {"meter": text("unknown")},
        "groups in steps": steps | {"by": ",".join(tenant.by), "limit": PAGE_MAX},
        "distinct in steps": steps | {"measure": "distinct", "of": "user"},
    }
    for variant, query in (repeated | others).items():
        yield request("GET /items/{tenant}/meters/{meter}", variant, tenant=TENANT, **query)
        yield request("GET /meters/{meter}", variant, **query)
    ranking = whole | {"by": ",".join(tenant.by), "top": TOP_MAX}
    for variant, query in (repeated | {"ranking": ranking}).items():
        yield request("GET /tenant/meter", variant, tenant=TENANT, **query)
    yield request("GET /meters/{meter}", "ranking", top=TOP_MAX, **whole)
    yield request("GET /meters/{meter}/total", "steps", **steps)
    yield request("GET /meters/{meter}/total", "groups", by=",".join(tenant.by), where=tenant.where, **whole)


def reading_reads(tenant: Tenant) -> Iterator[Request]:
    yield request("GET /meters")
    for route in "GET /items/{tenant}/meters", "GET /tenant/meters":
        yield request(route, tenant=TENANT)
    yield request("GET /items/{tenant}/readings", tenant=TENANT, limit=PAGE_MAX)
    yield request("GET /readings", limit=PAGE_MAX)
    yield request("GET /tenant/readings", "filters", tenant=TENANT, limit=PAGE_MAX, where=tenant.where, order="desc")
    yield request("GET /tenant/readings", "meters", tenant=TENANT, limit=PAGE_MAX, meter=tenant.meters)
    for route in "GET /items/{tenant}/readings/{id}", "GET /tenant/reading":
        yield request(route, tenant=TENANT, id=tenant.ids[0])
    lookup = request("GET /readings/by-id", tenant=TENANT, id=tenant.ids)
    yield lookup._replace(may_be_too_large=len(tenant.ids) > 1)


def item_reads(tenant: Tenant) -> Iterator[Request]:
    steps = period(tenant.buckets) | {"step": "15m"}
    half = tenant.buckets // 2
    windows = {"from": instant(half), "to": instant(2 * half), "step": "15m", "measure": "distinct", "window": half}
    cohorts = period(tenant.buckets) | {"step": "week"}
    yield request("GET /items/{tenant}/count", tenant=TENANT)
    yield request("GET /counts", tenant=tenant.tenants)
    yield request("GET /tenants", limit=PAGE_MAX)
    for route in "GET /items/{tenant}/ids/{id}", "GET /tenant/item":
        yield request(route, tenant=TENANT, id=tenant.ids[0])
    yield request("GET /items/{tenant}/usage", "new", tenant=TENANT, measure="new", **steps)
    yield request("GET /tenant/usage", "windows", tenant=TENANT, **windows)
    yield request("GET /usage", "new", measure="new", **steps)
    yield request("GET /usage", "windows", **windows)
    for route in "GET /items/{tenant}/cohorts", "GET /tenant/cohorts":
        yield request(route, tenant=TENANT, **cohorts)


def writes(tenant: Tenant) -> Iterator[Request]:
    yield from posts("POST /readings", "later post", tenant.readings)
    yield from posts("POST /events", "later post", tenant.events)
    yield from posts("POST /items", "", [it | {"id": f"item-{it['id']}"} for it in tenant.events])
    yield from posts("POST /readings", "single", [reading(tenant.ids[0], values={"another": 1})])
    seats = {"measure": "distinct", "of": "user"}
    yield spend("", "spend", {"where": tenant.where}, seats, {"measure": "count"}, period(tenant.buckets))
    yield spend("", "reservation", {"where": tenant.where}, period(tenant.buckets), route="POST /reserve")


def deletions(tenant: Tenant) -> Iterator[Request]:
    yield request("POST /purge", readings="true")
    yield request("GET /purge", readings="true")
    # The purge has moved the readings from memory into files.
    yield request("GET /tenant/reading", "from files", tenant=TENANT, id=tenant.ids[0])
    yield from posts("POST /readings", "single, in files", [reading(tenant.ids[0], revision=10**9)])
    for route in "DELETE /items/{tenant}/ids/{id}", "DELETE /items/{tenant}/readings/{id}":
        yield request(route, tenant=TENANT, id=tenant.ids[0])
    for route, items in ("POST /voids", tenant.events), ("POST /readings/voids", tenant.readings):
        yield from posts(route, "", [{"tenant": it["tenant"], "id": it["id"]} for it in items])
    yield request("POST /expire", before=instant(tenant.buckets // 2), force="true")
    yield request("GET /expire")
    yield request("DELETE /tenants/growing")
    yield request("DELETE /tenants/{tenant}", tenant=TENANT)
    yield request("POST /tenants/{tenant}/reopen", tenant=TENANT)
    yield request("DELETE /tenant", tenant=TENANT)
    yield request("POST /tenant/reopen", tenant=TENANT)


def requests(tenant: Tenant) -> Iterator[Request]:
    """The tenant's life, from its first post to its erasure."""
    yield from tenant.stored
    yield from meter_reads(tenant)
    yield from writes(tenant)
    yield from reading_reads(tenant)
    yield from item_reads(tenant)
    for path in "/tenants/growing", "/flagged", "/counters", "/metrics", "/healthz", "/readyz":
        yield request(f"GET {path}")
    yield from deletions(tenant)


def routes_without_requests(description: Json) -> set[str]:
    """The routes of an OpenAPI description that no tenant calls."""
    methods = {"get", "put", "post", "delete", "patch", "head", "options"}
    routes = {f"{method.upper()} {path}" for path, it in description["paths"].items() for method in methods & set(it)}
    return routes - {it.route for it in requests(Tenant([]))}
