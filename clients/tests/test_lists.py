"""The cases of lists of readings, and of periods between any instants."""

from collections.abc import Callable
from datetime import datetime
from typing import Any

import httpx
from harness import Driver, Proxy, Service, problem
from test_meters import GREATEST, MAY, TIME, Forward, reading


def ids(entries: list[dict[str, Any]]) -> str:
    return "".join(it["id"] for it in entries)


def changed(**fields: Any) -> Callable[[Forward], httpx.Response]:
    return lambda forward: httpx.Response(200, json={**forward().json(), **fields})


def test_a_list_has_what_counts_with_all_digits(client: Driver, proxy: Proxy, service: Service) -> None:
    odd, revision, dimensions = "a/b?é", str(2**63 - 1), {"revision": "7", "model": '"revision":1'}
    client("add_reading", reading(odd, "r", 1))
    client("add_reading", reading(odd, "r", GREATEST, time=TIME + 120, revision=revision, dimensions=dimensions))
    [entry] = client("readings", odd, {})
    assert (proxy.seen[-1].path, proxy.seen[-1].tokens != []) == ("/tenant/readings", True)
    assert datetime.fromisoformat(entry.pop("time")) == datetime.fromisoformat("2025-05-01T12:00:00.120Z")
    assert str(entry.pop("revision")) == revision
    assert entry == {"id": "r", "values": {"cost": GREATEST}, "dimensions": dimensions}
    assert client("readings", "none", {}) == []
    service.start("--reading-ids", "hash")
    client("add_reading", reading("a", "secret", 1))
    assert [it["id"] for it in client("readings", "a", {})] == [None]


def test_lists_and_meters_select_between_any_milliseconds(client: Driver) -> None:
    for n, model in enumerate(["k", "l", None, "k", "m"]):
        values = {"cost": 1, "tokens": 2} if n else {"bytes": 3}
        client("add_reading", reading("a", n, None, values=values, time=TIME + n, dimensions={"model": model}))
    period = {"from": "2025-05-01T12:00:00.001Z", "to": "2025-05-01T12:00:00.004Z"}
    for asked, expected in [
        ({}, "01234"),
        ({"order": "desc"}, "43210"),
        (period, "123"),
        ({"from": period["from"]}, "1234"),
        ({"to": "2025-05-01T14:00:00.002", "tz": "Europe/Berlin"}, "01"),
        ({"where": {"model": ["k", None]}}, "023"),
    ]:
        assert ids(client("readings", "a", asked)) == expected, asked
    listed = client("readings", "a", {"meter": ["bytes", "cost"]})
    assert [it["values"] for it in listed] == [{"bytes": "3"}] + [{"cost": "1"}] * 4
    # The second page must keep the milliseconds of the first.
    asked = {**period, "meter": "cost", "by": ["model"]}
    for usage in (client("meter", "a", asked), *client("meter_by_tenant", "a", asked)):
        assert (usage["total"], [it["total"] for it in usage["groups"]]) == ("3", ["1"] * 3)
        assert "12:00:00.004" in str(usage["buckets"])


def test_a_list_passes_empty_pages_and_is_exact_or_fails(client: Driver, proxy: Proxy) -> None:
    for n in range(5):
        client("add_reading", reading("a", n, 1, time=TIME + n))
    client("flush")
    proxy.faults = [changed(), problem(503, "unavailable"), changed(readings=[])]
    assert ids(client("readings", "a", {})) == "014"
    proxy.faults = [changed(), changed(exact=False)]
    assert ids(client("readings", "a", {})["inexact"]) == "23"
    proxy.faults = [changed(), lambda forward: proxy.seen[-2].response]
    assert "repeats" in client("why", "readings", "a", {})
    for tenant in ("a", "a/b"):
        proxy.faults = [problem(404, "not-found")]
        assert "a proxy hides the path" in client("why", "readings", tenant, {})


def test_python_lists_between_datetimes_in_the_largest_pages(python: Callable[[str], Any], proxy: Proxy) -> None:
    python("""
        import unittest
        from datetime import datetime, timedelta
        from decimal import Decimal
        from zoneinfo import ZoneInfo
        time = datetime(2025, 5, 1, 9, 23, 41, 7000, ZoneInfo("Europe/Berlin"))
        end = time + timedelta(milliseconds=1)
        client.add_reading("a", "r", {"cost": 10**20 - 1}, time, revision=2**63 - 1)
        entry = ListedReading("r", time, 2**63 - 1, {"cost": Decimal(10**20 - 1)}, {})
        assert list(client.readings("a", time, end, meter="cost")) == [entry]
        assert list(client.readings("a", end=time + timedelta(microseconds=999))) == []
        assert client.meter("a", "cost", time, end).buckets == [MeterBucket(time, end, 10**20 - 1)]
        assert [it.total for it in client.meter_by_tenant("cost", end, by="model")] == [0]
        unittest.TestCase().assertRaises(ValueError, client.readings, "a", meter=[])
    """)
    assert [it.query["limit"] for it in proxy.seen if not it.body] == ["10000"] * 4


def test_typescript_lists_between_dates_in_the_largest_pages(node: Callable[[str], Any], proxy: Proxy) -> None:
    node("""
        const time = "2025-05-01T09:23:41.007Z";
        const [from, to] = [new Date(time), new Date(Date.parse(time) + 1)];
        await client.addReading({ tenant: "a", id: "r", time, values: { cost: 2 } });
        const entry = { id: "r", time, revision: "0", values: { cost: "2" }, dimensions: {} };
        assert.deepEqual((await client.readings("a", { from, to, meter: "cost" }).next()).value, entry);
        assert.ok((await client.readings("a", { to: from }).next()).done);
        assert.equal((await client.meter("a", "cost", { from, to })).total, "2");
        assert.equal((await client.meterByTenant("cost", { from: to, by: "model" }).next()).value.total, "0");
        await assert.rejects(client.readings("a", { meter: [] }).next(), RangeError);
    """)
    assert [it.query["limit"] for it in proxy.seen if not it.body] == ["10000"] * 4


def test_rust_asks_for_the_largest_pages_and_checks_the_tenant(launch: Callable[[str], Driver], proxy: Proxy) -> None:
    client = launch("rust")
    client.open(proxy)
    for method, asked in (("meter", MAY), ("meter_by_tenant", MAY), ("readings", {})):
        client(method, "a", {**asked, "page_size": None})
    assert [(it.query["limit"], it.response.status_code) for it in proxy.seen] == [("10000", 200)] * 3
    proxy.faults = [changed(tenant="b")]
    assert "another tenant" in client("why", "readings", "a", {})


def test_the_warnings_of_a_list_are_logged(
    python: Callable[[str], Any], node: Callable[[str], Any], proxy: Proxy
) -> None:
    proxy.faults = [changed(warnings=["odd period"])] * 2
    assert "odd period" in python('list(client.readings("a"))').stderr
    assert "odd period" in node('await client.readings("a").next();').stderr


def test_an_invoice_run_of_a_mistyped_meter_logs_the_nearest(python, node):
    posted = 'client.add_reading("a", "r", {"cost": 1})\n'
    assert '"cost"' in python(posted + 'assert not list(client.meter_by_tenant("COST", "2025-05-01"))').stderr
    assert '"cost"' in node('await client.meterByTenant("COST", {from: "2025-05-01"}).next();').stderr
