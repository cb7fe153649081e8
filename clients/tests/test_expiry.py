"""The clients against a service whose old readings have expired.

Invariant: a 410 takes one request, and its horizon is valid as the start of the next request.
"""

from datetime import datetime

import pytest
from harness import answer, problem
from test_spends import lose_answer, outcome, spend

HORIZON = "2025-06-01T00:00:00.25Z"
REVISION = 2**63 - 1
# Names that could confuse the search for revisions in the text of a response.
METERS = ["tokens", "revision", 'a"}\\', "7"]


@pytest.fixture
def expired(service):
    readings = [
        {"id": "old", "time": "2025-05-02T00:00:00Z", "values": dict.fromkeys(METERS, 5), "revision": REVISION},
        {"id": "old", "time": HORIZON, "values": {"expired": 1}, "dimensions": {"expired": '"expired":{"a":1}'}},
        {"id": "new", "time": HORIZON, "values": {"tokens": 3}},
    ]
    service.http.post("/readings", json=[{"tenant": "a", **it} for it in readings]).raise_for_status()
    service.http.post("/expire", params={"before": HORIZON}).raise_for_status()


def test_an_expired_period_is_asked_for_once(client, expired, proxy, second):
    client.open(proxy, second)
    may = {"from": "2025-05-01", "to": "2025-07-01"}
    for read in ["meter", "meter_by_tenant"]:
        assert client(read, "a", {**may, "meter": "tokens"}) == {"status": 410}
    assert client("readings", "a", may) == {"status": 410}
    assert outcome(client("spend", spend(1, 1))) == (410, False)
    assert (len(proxy.seen), second.seen) == (4, [])
    proxy.faults = [lose_answer]
    assert outcome(client("spend", spend(1, 1))) == (410, True)


def test_lookups_and_lists_have_what_stays(client, expired):
    found = client("lookup_reading", "a", "old")
    assert {meter: str(it) for meter, it in found["expired"].items()} == dict.fromkeys(METERS, str(REVISION))
    assert [it["dimensions"] for it in found["meters"].values()] == [{"expired": '"expired":{"a":1}'}]
    assert not client("lookup_reading", "a", "new").get("expired")
    assert [it["id"] for it in client("readings", "a", {"meter": ["tokens"]})] == ["new"]


@pytest.mark.parametrize("client", ["python", "asyncio", "typescript"], indirect=True)
def test_the_horizon_is_absent_until_an_expiry(client, service):
    assert client("horizon") is None
    service.http.post("/expire", params={"before": HORIZON}).raise_for_status()
    assert datetime.fromisoformat(client("horizon")) == datetime.fromisoformat(HORIZON)


def test_python_errors_have_the_horizon(python, expired, proxy):
    proxy.faults = [answer(410), problem(410, "expired")]
    done = python("""
        import logging, pickle
        from datetime import datetime, timezone
        def raised(call):
            try:
                call()
            except RequestError as error:
                return pickle.loads(pickle.dumps(error))
        *others, error = [raised(lambda: client.meter("a", "tokens", "2025-05-01")) for _ in range(3)]
        assert [(type(it), it.expired_before) for it in others] == [(RequestError, None)] * 2
        assert (type(error), error.status, error.retryable) == (ExpiredError, 410, False)
        assert raised(lambda: client.meter_total("tokens", "2025-05-01")).expired_before == error.expired_before
        assert client.meter("a", "tokens", error.expired_before).total == 3
        spend = lambda start=None: client.spend("a", 1, {"tokens": 1}, limits=[Limit("tokens", 4, start)])
        error = raised(spend)
        assert type(error) is SpendError and spend(error.expired_before).limits[0].remaining == 0
        logging.basicConfig()
        client.add_reading("a", "late", {"tokens": 1}, datetime(2025, 5, 1, tzinfo=timezone.utc))
        client.flush()
    """)
    assert "expired" in done.stderr


def test_typescript_errors_have_the_horizon(node, expired, proxy):
    proxy.faults = [answer(410), problem(410, "expired")]
    done = node("""
        import { ExpiredError, RequestError, SpendError } from "headcount";
        const read = (from = "2025-05-01") => client.meter("a", "tokens", { from });
        for (const _ of [1, 2]) await assert.rejects(read, (it) => it.name === "RequestError" && !it.expiredBefore);
        const error = await read().catch((it) => it);
        assert(error instanceof ExpiredError && error instanceof RequestError && !error.retryable);
        await assert.rejects(client.meterTotal("tokens", { from: "2025-05-01" }), ExpiredError);
        assert.equal((await read(error.expiredBefore)).total, "3");
        const spend = (from) =>
            client.spend({ tenant: "a", id: 1, values: { tokens: 1 }, limits: [{ meter: "tokens", max: 4, from }] });
        const refusal = await spend().catch((it) => it);
        assert(refusal instanceof SpendError);
        assert.equal((await spend(refusal.expiredBefore)).limits[0].remaining, "0");
        await client.addReading({ tenant: "a", id: "late", values: { tokens: 1 }, time: "2025-05-01T00:00:00Z" });
        await client.flush();
    """)
    assert "expired" in done.stderr
