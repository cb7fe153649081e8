"""Spends and reservations see their client's queued readings, in the Python and TypeScript clients.

Invariant: no timer delivers a reading, so a spend that waits for one fails the test as a hang.
"""

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx
import pytest
from harness import Driver, Proxy, Service, answer, problem, until
from test_reserve_python import UNAVAILABLE, stored
from test_silence import LIMIT, MANY, SHORT_S, Fault, on_posts, reserve
from test_spends import outcome

ADMITTED, REFUSED = ("admitted", False), ("refused", False)


@pytest.fixture(params=["python", "asyncio", "typescript"])
def client(request: pytest.FixtureRequest, launch: Callable[[str], Driver]) -> Driver:
    return launch(request.param)


@pytest.fixture(params=["memory", "spool"])
def storage(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, str]:
    return {"spool": str(tmp_path)} if request.param == "spool" else {}


def add(client: Driver, id: str, amount: int, tenant: str = "a") -> None:
    assert client("add_reading", {"tenant": tenant, "id": id, "values": {"n": amount}, "time": None}) is None


def spend(client: Driver, id: str, amount: int, *deadline: float, tenant: str = "a") -> dict[str, Any]:
    return client("spend", {"tenant": tenant, "id": id, "values": {"n": amount}, "limits": [LIMIT]}, *deadline)


def requests(proxy: Proxy) -> list[tuple[str, list[str]]]:
    """The path and the ids of each request since the last call."""
    seen = [(it.path, [json.loads(line)["id"] for line in it.body.splitlines()]) for it in proxy.seen]
    proxy.seen.clear()
    return seen


def test_a_spend_posts_only_its_tenants_undelivered_readings_and_asks_once(
    client: Driver, storage: dict[str, str], proxy: Proxy
) -> None:
    client.open(proxy, **storage)
    client("add", "a", "item")
    add(client, "other", 1, tenant="b")
    add(client, "used", 90)
    assert outcome(spend(client, "1", 20)) == REFUSED
    assert requests(proxy) == [("/readings", ["used"]), ("/spend", ["1"])]
    add(client, "bought", -50)
    assert [reserve(client, id="2"), reserve(client, id="3")] == ["served", "LimitExceeded"]
    first, second = [("/readings", ["bought"]), ("/reserve", ["2"])], [("/readings", ["2"]), ("/reserve", ["3"])]
    assert requests(proxy) == first + second
    assert (outcome(spend(client, "4", 1)), requests(proxy)) == (ADMITTED, [("/spend", ["4"])])
    assert client("flush") is None
    proxy.seen.clear()
    assert (outcome(spend(client, "5", 1, tenant="b")), requests(proxy)) == (ADMITTED, [("/spend", ["5"])])


def test_a_spend_waits_for_more_readings_than_fit_into_a_post(client: Driver, proxy: Proxy) -> None:
    client.open(proxy)
    for id in range(1100):
        add(client, f"r{id}", 1)
    assert spend(client, "1", 1)["limits"][0]["total"] == "1100"


def test_a_spend_is_not_sent_while_its_tenants_readings_are_undelivered(
    client: Driver, storage: dict[str, str], service: Service, proxy: Proxy
) -> None:
    client.open(proxy, **storage)
    add(client, "used", 90)
    on_posts(proxy, UNAVAILABLE)
    error = spend(client, "1", 20, SHORT_S)
    assert outcome(error) == (None, False) and "queued readings are undelivered" in error["message"]
    assert reserve(client, deadline=SHORT_S) == "SpendError"
    assert {it.path for it in proxy.seen} <= {"/readings"}
    assert reserve(client, deadline=SHORT_S, fail_open=True) == "served"
    proxy.faults = []
    assert client("flush") is None
    assert sorted(it[1]["n"] for it in stored(service, "a")) == ["1", "90"]


@pytest.mark.parametrize("fault", [problem(401, "unauthorized"), problem(429, "limited"), answer(404)])
def test_a_rejected_post_does_not_fail_open(client: Driver, proxy: Proxy, fault: Fault) -> None:
    client.open(proxy, retry_for=0)
    add(client, "used", 90)
    on_posts(proxy, fault)
    assert reserve(client, fail_open=True) == "SpendError"
    assert "/reserve" not in [it.path for it in proxy.seen]


@pytest.mark.parametrize(("id", "status"), [("", None), ("<script>", 403), ("huge", 413)])
def test_a_refused_reading_fails_the_flush_and_not_the_spend(
    client: Driver, storage: dict[str, str], proxy: Proxy, id: str, status: int | None
) -> None:
    def firewall(forward: Callable[[], httpx.Response]) -> httpx.Response:
        return answer(status)(forward) if status and id.encode() in proxy.seen[-1].body else forward()

    client.open(proxy, **storage)
    proxy.faults = [firewall] * MANY
    add(client, id, 5)
    add(client, "used", 90)
    assert spend(client, "1", 20)["limits"] == [{"total": "90", "remaining": "10", "exceeded": True}]
    proxy.seen.clear()
    assert (outcome(spend(client, "2", 1)), len(proxy.seen)) == (ADMITTED, 1)
    assert client("flush") in [{"undelivered": [[id, False, {"n": "5"}]]}, {"kept": [id]}]


@pytest.mark.parametrize("amount", [1, 9])
def test_a_conflict_that_a_spend_meets_is_reported_once_by_the_flush(client: Driver, proxy: Proxy, amount: int) -> None:
    client.open(proxy)
    add(client, "twice", 5)
    assert client("flush") is None
    add(client, "twice", amount)
    assert outcome(spend(client, "1", 1)) == ADMITTED
    assert [client("flush"), client("flush")] == [{"conflicts": [["twice", "conflicting"]]}, None]


def test_a_spend_posts_nothing_that_another_client_of_the_spool_has_delivered(
    client: Driver, launch: Callable[[str], Driver], proxy: Proxy, tmp_path: Path
) -> None:
    other = launch("python")
    for it in client, other:
        it.open(proxy, spool=str(tmp_path))
    assert [reserve(client), other("flush"), client("flush")] == ["served", None, None]
    proxy.seen.clear()
    assert (reserve(client, estimate=100), len(proxy.seen)) == ("LimitExceeded", 1)


def test_a_spend_does_not_wait_for_readings_from_before_an_erasure(
    client: Driver, storage: dict[str, str], service: Service, proxy: Proxy
) -> None:
    client.open(proxy, retry_for=0, **storage)
    add(client, "old", 90)
    on_posts(proxy, problem(401, "unauthorized"), "/tenants/a")
    assert client("erase", "a") is None
    service.http.post("/tenants/a/reopen").raise_for_status()
    assert outcome(spend(client, "1", 100)) == ADMITTED


# Each program queues a reading, and makes 20 spends at once.
CONCURRENT = {
    "python": """
        from concurrent.futures import ThreadPoolExecutor
        client = Client(url, max_age=3600, timeout=3600)
        client.add_reading("a", "queued", {"n": 1})
        assert all(ThreadPoolExecutor(20).map(lambda id: client.spend("a", id, {"n": 1}, limits=[]), range(20)))
    """,
    "asyncio": """
        import asyncio
        async def main(client):
            await client.add_reading("a", "queued", {"n": 1})
            assert all(await asyncio.gather(*[client.spend("a", id, {"n": 1}, limits=[]) for id in range(20)]))
        asyncio.run(main(AsyncClient(url, max_age=3600, timeout=3600)))
    """,
    "typescript": """
        const own = new Client(url, { maxAgeMs: 3.6e6, timeoutMs: 3.6e6 });
        await own.addReading({ tenant: "a", id: "queued", values: { n: 1 } });
        const spend = (_, id) => own.spend({ tenant: "a", id, values: { n: 1 }, limits: [] });
        assert((await Promise.all(Array.from({ length: 20 }, spend))).every((it) => it.admitted));
    """,
}
# These keep a spend from losing patience with the post of another, however slow the machine is.
PATIENT_PYTHON = "\n        from headcount import _catch_up; _catch_up.SHARING_MAX_S = 3600"
PATIENT_TYPESCRIPT = 'Object.defineProperty(performance, "now", { value: () => 1 });'


@pytest.mark.parametrize("hangs", [False, True])
@pytest.mark.parametrize("name", CONCURRENT)
def test_concurrent_spends_share_a_post_unless_it_hangs(
    python: Callable[[str], object], node: Callable[[str], object], proxy: Proxy, name: str, hangs: bool
) -> None:
    def paths() -> list[str]:
        return [it.path for it in proxy.seen]

    def slow(forward: Callable[[], httpx.Response]) -> httpx.Response:
        if hangs:
            until(lambda: paths().count("/spend") == 19)
        else:
            # Time for a second post, which must not come.
            time.sleep(SHORT_S)
        return forward()

    proxy.socket.listen(100)
    proxy.faults = [slow]
    if name == "typescript":
        node(f'const url = "{proxy.url}";' + ("" if hangs else PATIENT_TYPESCRIPT) + CONCURRENT[name])
    else:
        python(("" if hangs else PATIENT_PYTHON) + CONCURRENT[name])
    assert hangs or paths()[:21] == ["/readings"] + ["/spend"] * 20


def test_python_indexes_a_bounded_number_of_a_spools_readings(
    python: Callable[[str], object], tmp_path: Path
) -> None:
    python(f"""
        from headcount import _spooled
        _spooled.INDEXED_READINGS_MAX = 3
        client = Client(url, max_age=3600, spool={str(tmp_path)!r})
        for id, tenant in enumerate("aabb"):
            client.add_reading(tenant, id, {{"n": 1}})
        totals = [client.spend(it, "s", {{"n": 1}}, limits=[Limit("n", 9)]).limits[0].total for it in "ab"]
        assert totals == [1, 3], totals
        assert client.meter("a", "n", "2025-01-01").total == 3
    """)
