"""The id and the release of a reservation, in the Python and TypeScript clients."""

import time
from collections.abc import Callable
from datetime import datetime
from typing import Any

import pytest
from harness import Driver, Proxy, Service, until
from test_reserve_python import UNAVAILABLE, stored
from test_silence import reserve

pytestmark = pytest.mark.parametrize("name", ["python", "asyncio", "typescript"])


@pytest.fixture
def client(name: str, launch: Callable[[str], Driver], proxy: Proxy) -> Driver:
    client = launch(name)
    client.open(proxy)
    return client


def listed(service: Service) -> list[dict[str, Any]]:
    return service.http.get("/items/a/readings").json()["readings"]


def test_a_call_counts_once_under_its_own_id(client: Driver, service: Service) -> None:
    assert [reserve(client, id=7, used=9), client("flush")] == ["served", None]
    [reading] = listed(service)
    assert (reading["id"], reading["revision"]) == ("7", 0)
    again = service.http.post("/readings", json={**reading, "tenant": "a"}).raise_for_status().json()
    assert not again.get("conflicts") and listed(service) == [reading]


@pytest.mark.parametrize("is_in_doubt", [False, True])
def test_a_used_id_is_neither_served_nor_cancelled(
    client: Driver, service: Service, proxy: Proxy, is_in_doubt: bool
) -> None:
    assert [reserve(client, id="call", used=9), client("flush")] == ["served", None]
    proxy.seen.clear()
    proxy.faults = [UNAVAILABLE] * is_in_doubt
    assert [reserve(client, id="call", fail_open=True), client("flush")] == ["SpendError", None]
    assert [it.response.status_code for it in proxy.seen] == [503] * is_in_doubt + [409]
    assert stored(service, "a") == [(0, {"n": "9"}, {})]


def test_a_cancellation_beats_its_late_estimate_but_not_a_settlement(
    client: Driver, service: Service, proxy: Proxy
) -> None:
    client.open(proxy, retry_for=0)
    proxy.faults = [UNAVAILABLE]
    assert [reserve(client, id="call"), client("flush")] == ["SpendError", None]
    late = service.http.post("/reserve", content=proxy.seen[0].body, headers={"Content-Type": "application/json"})
    assert (late.status_code, listed(service)) == (409, [])
    service.http.post("/readings", json={"tenant": "a", "id": "call", "values": {"n": 9}}).raise_for_status()
    assert stored(service, "a") == [(0, {"n": "9"}, {})]


def test_an_estimate_is_released_after_an_hour_by_default(client: Driver, service: Service) -> None:
    assert reserve(client) == "served"
    [estimate] = listed(service)
    release_at = int(estimate["dimensions"]["headcount_release_at"]) / 1000
    assert datetime.fromisoformat(estimate["time"]).timestamp() + 3600 <= release_at + 0.001 <= time.time() + 3601


def test_an_overdue_estimate_is_released_and_its_late_settlement_is_billed(client: Driver, service: Service) -> None:
    assert reserve(client, used=9, release_after=0.5) == "served"
    until(lambda: listed(service) == [])
    assert (client("flush"), stored(service, "a")) == (None, [(0, {"n": "9"}, {})])
