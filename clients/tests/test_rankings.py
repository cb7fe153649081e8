"""Rankings, and totals of all tenants, in Python and TypeScript."""

import httpx
import pytest
from harness import Driver, Proxy
from test_meters import DAY_MS, GREATEST, MAY, TIME, groups, reading

pytestmark = pytest.mark.parametrize("client", ["python", "asyncio", "typescript"], indirect=True)

# Tenant, day, model and cost.
COSTS = [
    ("eu/a", 0, "k", "-3"),
    ("eu/a", 0, "l", "9"),
    ("eu/a", 1, "m", "10"),
    ("eu/a", 0, None, "0.5"),
    ("eu/b", 0, "l", "20"),
    ("eu/c", 0, "k", "1"),
    ("us", 0, "k", GREATEST),
]


def add_costs(client: Driver) -> None:
    for id, (tenant, day, model, cost) in enumerate(COSTS):
        client("add_reading", reading(tenant, id, cost, time=TIME + day * DAY_MS, dimensions={"model": model}))


def test_top_ranks_groups_and_tenants_whatever_the_page_size(client: Driver) -> None:
    add_costs(client)
    usage = client("meter", "eu/a", {**MAY, "by": "model", "top": 3})
    assert (usage["total"], groups(usage)) == ("16.5", [("m", "10"), ("l", "9"), (None, "0.5")])
    assert [row["tenant"] for row in client("meter_by_tenant", "", {**MAY, "top": 3})] == ["us", "eu/b", "eu/a"]
    for wrong in ({"top": 0}, {"top": 1001}, {"top": 1, "by": "model"}):
        assert client("meter_by_tenant", "", {**MAY, **wrong}) == {"status": 400}


def test_a_total_adds_up_tenants_and_includes_queued_readings(client: Driver) -> None:
    add_costs(client)
    total = client("meter_total", "eu/", {**MAY, "to": "2025-05-03", "step": "day", "by": "model", "top": 2})
    assert (total["total"], groups(total)) == ("37.5", [("l", "29"), ("m", "10")])
    assert [bucket["value"] for bucket in total["buckets"]] == ["27.5", "10"]
    total = client("meter_total", "", MAY)
    assert (total["total"], total["groups"], total["warnings"]) == ("100000000000000000037.499999999999", [], [])
    assert client("meter_total", "", {**MAY, "measure": "count", "where": {"model": ["k", None]}})["total"] == "4"
    mistyped = client("meter_total", "", {**MAY, "meter": "cost?"})
    assert mistyped["total"] == "0" and mistyped["warnings"]
    assert client("meter_total", "", {**MAY, "measure": "max"}) == {"status": 400}


def test_a_total_is_exact_and_of_the_requested_meter(client: Driver, proxy: Proxy) -> None:
    proxy.faults = [lambda forward: httpx.Response(200, json={**forward().json(), "exact": False})]
    assert client("meter_total", "", MAY)["inexact"]["total"] == "0"
    proxy.faults = [lambda forward: httpx.Response(200, json={**forward().json(), "meter": "other"})]
    assert "another meter" in client("why", "meter_total", "", MAY)
