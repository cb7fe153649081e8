"""`reserve` and the limits of the Python client. The async client's blocks begin and end in different tasks."""

import asyncio
import contextlib
import decimal
import importlib
import json
import pickle
import threading
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from harness import WAIT_MAX_S, Proxy, Service, answer, problem

ANN = {"user": "ann"}
OPEN = (0, {"tokens": "4000"}, {**ANN, "headcount_reserved": "true"})
UNAVAILABLE = problem(503, "unavailable")


def settled(tokens: int) -> tuple:
    return 0, {"tokens": str(tokens)}, ANN


def stored(service: Service, tenant: str) -> list[tuple]:
    readings = service.http.get(f"/items/{tenant}/readings").json()["readings"]
    for it in readings:
        it["dimensions"].pop("headcount_release_at", None)
    return [(it["revision"], it["values"], it["dimensions"]) for it in readings]


def passing(forward: Callable) -> Any:
    return forward()


class User:
    """Calls either client. No timer delivers a settlement, and no request is retried unless a test asks for it."""

    def __init__(self, hc: Any, kind: str, proxy: Proxy, loop: asyncio.AbstractEventLoop) -> None:
        self.hc, self.kind, self.proxy, self.loop = hc, kind, proxy, loop
        self.prefix = "a" if kind == "AsyncClient" else ""
        self.client: Any = None

    def open(self, **options: Any) -> None:
        self.close()
        self.client = getattr(self.hc, self.kind)(self.proxy.url, **{"max_age": 3600, "retry_for": 0, **options})

    def close(self) -> None:
        if self.client:
            self.wait(getattr(self.client, f"{self.prefix}close")())

    def wait(self, result: Any) -> Any:
        return self.loop.run_until_complete(result) if self.prefix else result

    @contextlib.contextmanager
    def reserve(self, tenant: str, max: int = 5000, tokens: float = 4000, **options: Any) -> Iterator[Any]:
        estimate = {"tokens": tokens, **options.pop("more", {})}
        options = {"limits": [self.hc.Limit("tokens", max)], "dimensions": ANN, "deadline": WAIT_MAX_S, **options}
        block = self.client.reserve(tenant, estimate, **options)
        call = self.wait(getattr(block, f"__{self.prefix}enter__")())
        with contextlib.ExitStack() as stack:
            stack.push(lambda *error: self.wait(getattr(block, f"__{self.prefix}exit__")(*error)))
            yield call

    def serve(self, tenant: str, **options: Any) -> str:
        try:
            with self.reserve(tenant, **options) as call:
                call.add({"tokens": 200})
        except (self.hc.HeadcountError, ValueError) as error:
            return type(pickle.loads(pickle.dumps(error))).__name__
        return "served"

    def billed(self, tenant: str) -> list[tuple]:
        self.wait(self.client.flush())
        return stored(self.proxy.service, tenant)


@pytest.fixture
def hc(app: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.syspath_prepend(app)
    return importlib.import_module("headcount")


@pytest.fixture(params=["Client", "AsyncClient"])
def user(request: pytest.FixtureRequest, hc: Any, proxy: Proxy) -> Iterator[User]:
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        with contextlib.closing(User(hc, request.param, proxy, loop)) as user:
            user.open()
            yield user


def test_exactly_the_valid_notes_are_billed(user: User, service: Service) -> None:
    with pytest.raises(KeyError), user.reserve("a") as call, decimal.localcontext(decimal.Context(prec=2)):
        assert stored(service, "a") == [OPEN]
        for note in {"usd": 0.1, "images": 7}, {"usd": "9e19"}, {"usd": 0.2}, {"usd": None}:
            call.add(note)
        call.set({"images": 2})
        for note in {"tokens": 1, "usd": "9e19"}, {"usd": float("nan")}, {f"m{n}": 1 for n in range(14)}:
            with pytest.raises(ValueError):
                call.add(note)
        raise KeyError
    assert user.billed("a") == [(0, {"tokens": "0", "usd": "90000000000000000000.3", "images": "2"}, ANN)]
    assert user.wait(user.client.lookup_reading("a", call.id)).meters["usd"].time == call.time
    with user.reserve("unused") as call:
        call.set({"tokens": 0})
    assert user.billed("unused") == []
    with user.reserve("closed") as call:
        call.add({"tokens": 5})
        user.close()
        assert stored(service, "closed") == [settled(5)]
        with pytest.raises(RuntimeError, match="settled"):
            call.set({"tokens": 6})


@pytest.mark.parametrize("note", [{}, {"tokens": None}])
def test_a_normal_end_without_a_note_bills_nothing_and_raises(user: User, note: dict[str, Any]) -> None:
    with pytest.raises(RuntimeError, match="'tokens', so nothing is billed.* cancel"), user.reserve("a") as call:
        call.add(note, dimensions={"model": "large"})
    assert user.billed("a") == []


def test_a_normal_end_bills_the_estimate_of_a_forgotten_meter_and_raises(user: User) -> None:
    with pytest.raises(RuntimeError, match="note of 'tokens', so the estimate is billed"), user.reserve("a") as call:
        call.add({"usd": 2})
    assert user.billed("a") == [(0, {"tokens": "4000", "usd": "2"}, ANN)]
    assert user.serve("a") == "LimitExceeded"


def test_a_meter_with_an_estimate_of_0_needs_no_note(user: User) -> None:
    assert user.serve("a", more={"images": 0}) == "served"
    assert user.billed("a") == [(0, {"tokens": "200", "images": "0"}, ANN)]


def test_cancel_frees_the_estimate_at_once_and_drops_the_notes(user: User) -> None:
    with user.reserve("a") as call:
        call.add({"tokens": 5, "usd": 1})
        call.cancel()
        assert user.serve("a") == "served"
        with pytest.raises(RuntimeError, match="settled"):
            call.add({"tokens": 1})
    with user.reserve("a") as call:
        call.cancel()
    with user.reserve("a") as call:
        call.add({"tokens": 200})
    call.cancel()
    assert user.billed("a") == [settled(200)] * 2


def test_a_note_names_the_final_dimensions(user: User) -> None:
    six = {f"d{n}": str(n) for n in range(6)}
    with user.reserve("a", dimensions={**ANN, **six, "model": "alias"}) as call:
        call.add({"tokens": 1}, dimensions={"model": "small", "user": None})
        call.set({}, dimensions={"model": "large", "region": "eu"})
        for wrong in {"ninth": 1}, {"region": None, "headcount_reserved": True}:
            with pytest.raises(ValueError):
                call.add({"tokens": 10}, dimensions=wrong)
        call.add({"tokens": 1})
    assert user.billed("a") == [(0, {"tokens": "2"}, {**six, "model": "large", "region": "eu"})]


def test_closing_an_open_reservation_bills_only_notes(user: User, service: Service) -> None:
    with user.reserve("a"):
        user.close()
    assert stored(service, "a") == []


def test_a_malformed_reservation_is_not_sent(user: User, proxy: Proxy) -> None:
    estimates = [{"tokens": 0}, {"tokens": -1}, {"more": {"usd": -1}}]
    dimensions = [{"dimensions": it} for it in ({f"d{n}": n for n in range(9)}, {"headcount_reserved": False})]
    releases = [{"release_after": it} for it in (0, float("nan"), 31_536_001)]
    for wrong in [*estimates, *dimensions, *releases, {"id": "a" * 4000}]:
        assert user.serve("a", **wrong) == "ValueError" and not proxy.seen
    assert user.serve("a" * 4000) == "ValueError" and not proxy.seen


def test_spends_without_a_decision(user: User, proxy: Proxy) -> None:
    for tenant, fault, fail_open, outcome, bill in [
        ("lost", lambda forward: (forward(), UNAVAILABLE(forward))[1], False, "SpendError", []),
        ("outage", UNAVAILABLE, True, "served", [settled(200)]),
        ("key", problem(401, "unauthorized"), True, "SpendError", []),
    ]:
        proxy.faults = [fault]
        assert (user.serve(tenant, fail_open=fail_open), user.billed(tenant)) == (outcome, bill)

    user.open(retry_for=3600)
    proxy.faults = [problem(429, "rate-limited")] + [answer(503, headers={"Retry-After": "10"})]
    assert (user.serve("mixed", fail_open=True, deadline=9), user.billed("mixed")) == ("SpendError", [])
    limited = {"type": "urn:headcount:problem:rate-limited"}
    proxy.faults = [answer(429, json=limited, headers={"Retry-After": "10"})] * 2
    assert [user.serve("limited", fail_open=True, deadline=5) for _ in range(2)] == ["SpendError"] * 2


def test_a_full_queue_or_spool_loses_no_settlement(user: User, proxy: Proxy, tmp_path: Path) -> None:
    user.open(spool=tmp_path, spool_max_bytes=1)
    assert (user.serve("spool"), user.billed("spool")) == ("served", [settled(200)])
    user.open(max_pending=1, block=False)
    has_left = threading.Event()
    with user.reserve("queue") as call:
        call.add({"tokens": 200})
        proxy.faults = [lambda forward: has_left.wait(WAIT_MAX_S) and forward()]
        user.wait(user.client.add("other", 1))
    has_left.set()
    assert user.billed("queue") == [settled(200)]


def test_only_a_balance_follows_the_horizon(user: User, service: Service, proxy: Proxy) -> None:
    purchase = {"tenant": "a", "id": 1, "time": "2025-06-01T00:00:00Z", "values": {"tokens": -4200}}
    service.http.post("/readings", json=purchase).raise_for_status()
    balance = [user.hc.Limit.balance("tokens")]
    for day in "2025-04-01", "2025-05-01":
        service.http.post("/expire", params={"before": day, "tz": "UTC"}).raise_for_status()
        assert user.serve("a", limits=balance) == "served"
    user.billed("a")
    proxy.seen.clear()
    assert [user.serve("a", limits=balance), user.serve("a")] == ["LimitExceeded", "SpendError"]
    assert [it.response.status_code for it in proxy.seen] == [410, 402, 410]


def test_a_balance_is_right_after_a_restore(user: User, service: Service) -> None:
    for id, (month, tokens) in enumerate([("03", 9000), ("06", -9000)]):
        reading = {"tenant": "a", "id": id, "time": f"2025-{month}-01T00:00:00Z", "values": {"tokens": tokens}}
        service.http.post("/readings", json=reading).raise_for_status()
    balance = [user.hc.Limit.balance("tokens")]
    with service.restoring():
        service.http.post("/expire?before=2025-05-01T00:00:00Z").raise_for_status()
        assert user.serve("a", limits=balance) == "served"
    assert user.serve("a", limits=balance) == "LimitExceeded"


def test_only_a_followed_410_fails_open(user: User, service: Service, proxy: Proxy) -> None:
    service.http.post("/expire?before=2025-05-01T00:00:00Z").raise_for_status()
    user.open(retry_for=9)
    balance, lifetime = user.hc.Limit.balance("tokens"), user.hc.Limit("tokens", 5000)
    outage = answer(503, headers={"Retry-After": "10"})
    for tenant, limits, faults, outcome, bill in [
        ("followed", [balance], [passing, outage], "served", [settled(200)]),
        ("limited", [balance], [problem(429, "limited"), passing, outage], "SpendError", []),
        ("final", [balance, lifetime], [], "SpendError", []),
    ]:
        proxy.faults = faults
        assert (user.serve(tenant, limits=limits, fail_open=True), user.billed(tenant)) == (outcome, bill)


def test_an_erased_tenant_is_neither_served_nor_billed(user: User, tmp_path: Path) -> None:
    user.open(spool=tmp_path)
    with user.reserve("a") as call:
        call.add({"tokens": 200})
        user.wait(user.client.erase("a"))
    assert [user.serve("a", fail_open=True), user.serve("b")] == ["SpendError", "served"]
    with pytest.raises(user.hc.DeliveryError, match="1 item.*erased"):
        user.billed("b")
    user.wait(user.client.reopen("a"))
    assert [user.billed("a"), user.billed("b")] == [[], [settled(200)]]


def test_amounts_that_round_to_0_are_0(user: User) -> None:
    assert [user.serve("a", tokens=it) for it in (5e-13, 6e-13)] == ["ValueError", "served"]
    with user.reserve("b") as call:
        call.add({"tokens": -5e-13})
    assert user.billed("b") == []


def test_settlements_beyond_a_full_spool_are_kept(user: User, proxy: Proxy, tmp_path: Path) -> None:
    user.open(spool=tmp_path, spool_max_bytes=1)
    user.serve("firewall")
    proxy.faults = [lambda forward: answer(403)(forward) if proxy.seen[-1].body.strip() else forward()] * 1000
    with pytest.raises(user.hc.DeliveryError, match="1 item.*firewall"):
        user.billed("firewall")
    proxy.faults = []
    user.serve("kept")
    proxy.faults = [UNAVAILABLE] * 1000
    for _ in range(2):
        with pytest.raises(user.hc.KeptError):
            user.billed("kept")
    proxy.faults = []
    assert user.billed("kept") == [settled(200)]
    user.serve("closed")
    proxy.faults = [UNAVAILABLE] * 1000
    with pytest.raises(user.hc.KeptError, match="1 item.*spool .*/state/headcount/"):
        user.close()
    proxy.faults = []
    user.open()
    assert user.billed("closed") == [settled(200)]


@pytest.mark.parametrize("closes", [False, True])
def test_cancelling_or_closing_during_the_spend(hc: Any, service: Service, proxy: Proxy, closes: bool) -> None:
    is_stored, may_answer = threading.Event(), threading.Event()
    proxy.faults = [lambda forward: (forward(), is_stored.set(), may_answer.wait(WAIT_MAX_S))[0]]

    async def main() -> None:
        async with hc.AsyncClient(proxy.url) as client:
            block = client.reserve("a", {"tokens": 1}, dimensions=ANN, limits=[hc.Limit("tokens", 1)], deadline=None)
            task = asyncio.create_task(block.__aenter__())
            await asyncio.to_thread(is_stored.wait, WAIT_MAX_S)
            if closes:
                await client.aclose()
            else:
                task.cancel()
            may_answer.set()
            with pytest.raises(RuntimeError if closes else asyncio.CancelledError):
                await task
            await client.flush()
            assert stored(service, "a") == []

    asyncio.run(main())


def test_the_exit_settles_but_a_child_does_not(python: Callable[[str], object], service: Service) -> None:
    python("""
        import os, sys
        block = client.reserve("a", {"tokens": 9}, dimensions={"user": "ann"}, limits=[Limit.daily("tokens", 9)])
        call = block.__enter__()
        if os.fork() == 0:
            block.__exit__(None, None, None)
            client.close()
            sys.exit()
        assert os.wait()[1] == 0
        call.add({"tokens": 200})
    """)
    assert stored(service, "a") == [settled(200)]


def test_periods_follow_the_time_of_the_spend(hc: Any, proxy: Proxy) -> None:
    monthly, daily = hc.Limit.monthly, hc.Limit.daily
    with hc.Client(proxy.url) as client:
        for limit, time, start, end in [
            (monthly("t", 9), "2025-12-31T23:59:59.999999", "2025-12-01T00", "2026-01-01T00"),
            (monthly("t", 9, day=15), "2025-01-14T12:00", "2024-12-15T00", "2025-01-15T00"),
            (monthly("t", 9, day=31), "2024-02-29T00:00", "2024-02-29T00", "2024-03-31T00"),
            (monthly("t", 9, tz="Europe/Berlin"), "2025-02-28T23:00", "2025-02-28T23", "2025-03-31T22"),
            (daily("t", 9, tz="-03:00"), "2025-05-02T01:00", "2025-05-01T03", "2025-05-02T03"),
            # Havana skips one midnight, and repeats another.
            (daily("t", 9, tz="America/Havana"), "2024-03-10T05:00", "2024-03-10T05", "2024-03-11T04"),
            (daily("t", 9, tz="America/Havana"), "2024-11-03T05:30", "2024-11-03T04", "2024-11-04T05"),
        ]:
            assert client.spend("a", time, {"t": 1}, datetime.fromisoformat(time + "+00:00"), limits=[limit])
            [sent] = json.loads(proxy.seen[-1].body)["limits"]
            assert [sent["from"], sent["to"]] == [f"{it}:00:00+00:00" for it in (start, end)]
    for wrong in {"day": 0}, {"day": 32}, {"day": 1.5}, {"tz": "Europe"}, {"tz": ""}:
        with pytest.raises(ValueError):
            monthly("t", 9, **wrong)
