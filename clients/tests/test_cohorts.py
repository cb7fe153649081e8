"""The cases of rolling windows and cohorts that every client passes."""

from collections.abc import Callable
from typing import Any

import httpx
from harness import Driver, Proxy, problem

# 2025-05-01T22:30:00Z, which is 2 May in Berlin.
TIME = 1746138600
DAY_S = 86400
DAYS = ("2025-05-03", "2025-05-06", "day", "Europe/Berlin")


def counts(usage: dict[str, Any]) -> tuple[int, int, list[int]]:
    return usage["window"], usage["total"], [bucket["count"] for bucket in usage["buckets"]]


def test_windows_and_cohorts_include_what_was_added(client: Driver, proxy: Proxy) -> None:
    tenants = ["a", "a/b", "ac"]
    for tenant in tenants:
        for id, day in [("old", 0), ("ann", 1), ("bob", 1), ("ann", 3), ("cy", 3)]:
            client("add", tenant, id, TIME + day * DAY_S)
        assert [it["active"] for it in client("cohorts", tenant, *DAYS)["cohorts"]] == [[2, 0, 1], [0, 0], [1]]
        assert proxy.seen[-1].tokens == [proxy.seen[-2].response.json()["token"]]
        assert counts(client("rolling", tenant, *DAYS, 2)) == (2, 3, [3, 2, 2])
    assert [counts(it) for it in client("rolling_by_tenant", "a", *DAYS, 2)] == [(2, 3, [3, 2, 2])] * len(tenants)
    assert client("usage", "a", *DAYS).get("window") is None
    assert client("rolling", "a", *DAYS, 0) == {"status": 400}

    def doubtful(forward: Callable[[], httpx.Response]) -> httpx.Response:
        return httpx.Response(200, json={**forward().json(), "exact": False, "warnings": ["look"]})

    client.open(proxy)
    client("erase", "ac")
    proxy.faults = [problem(503, "unavailable"), doubtful]
    inexact = client("cohorts", "ac", *DAYS)["inexact"]
    assert (inexact["erased"], inexact["warnings"], len(inexact["cohorts"])) == (True, ["look"], 3)
