"""`spend` in all clients.

Invariant: a spend that is not admitted either reports `may_count`, or leaves the total unchanged.
"""

import json
import socket
import threading
from datetime import datetime
from types import SimpleNamespace

import pytest
from harness import WAIT_MAX_S, answer, problem

BUSY = {"type": "urn:headcount:problem:overloaded", "detail": "busy"}


def spend(id, tokens, **limit):
    limits = [{"meter": "tokens", "max": 10, **limit}]
    return {"tenant": "a", "id": str(id), "values": {"tokens": tokens}, "limits": limits}


def outcome(result):
    """The verdict or the error's status, and `may_count`."""
    if "status" in result:
        return result["status"], result["may_count"]
    verdicts = {(True, False): "admitted", (True, True): "repeat", (False, False): "refused"}
    return verdicts[result["admitted"], result["repeat"]], result["may_count"]


def milliseconds(time):
    return time if isinstance(time, int) else round(datetime.fromisoformat(time).timestamp() * 1000)


def total(service):
    return service.http.get("/items/a/meters/tokens?from=2025-01-01").json()["total"]


def lose_answer(forward):
    forward()


def test_a_refusal_is_a_result_and_amounts_are_exact(client, service, proxy):
    assert outcome(client("spend", spend(1, 0.1))) == ("admitted", False)
    assert outcome(client("spend", spend(1, 0.1))) == ("repeat", False)
    refused = client("spend", spend(2, "9999999999999999.91", max="1e16"))
    assert outcome(refused) == ("refused", False)
    assert refused["limits"] == [{"total": "0.1", "remaining": "9999999999999999.9", "exceeded": True}]
    assert (len(proxy.seen), total(service)) == (3, "0.1")
    client("count", "a")
    assert proxy.seen[-1].tokens == proxy.seen[1].response.json()["after"]


def test_every_field_of_a_limit_applies(client):
    def exceeded(id, user, day):
        period = {"from": f"2025-05-{day}", "to": f"2025-05-{day + 1}", "tz": "Asia/Tokyo"}
        daily = {"meter": "tokens", "max": 1, "measure": "count", "where": {"user": user}, **period}
        seats = {"meter": "tokens", "max": 2, "measure": "distinct", "of": "user"}
        time = milliseconds(f"2025-05-{day}T01:00:00+09:00")
        more = {"time": time, "dimensions": {"user": user}, "limits": [daily, seats]}
        return [it["exceeded"] for it in client("spend", {**spend(id, 5), **more})["limits"]]

    for id, (user, day) in enumerate([("ann", 14), ("b:ö", 14), ("ann", 13), ("ann", 15)]):
        assert exceeded(id, user, day) == [False, False]
    assert exceeded(8, "ann", 14) == [True, False]
    assert exceeded(9, "eve", 14) == [False, True]


def test_retries_send_the_same_bytes_and_an_admission_ends_the_doubt(client, service, proxy, second):
    client.open(proxy, second)
    proxy.faults, second.faults = [lose_answer], [problem(503, "overloaded")]
    result = client("spend", spend(1, 10))
    assert (outcome(result), total(service)) == (("repeat", False), "10")
    (body,) = {seen.body for seen in proxy.seen + second.seen}
    assert milliseconds(result["time"]) == milliseconds(json.loads(body)["time"])


def test_a_503_delays_no_other_call_but_a_rate_limit_does(client, proxy):
    # Without retries, a call fails instead of waiting for a paused coordinator.
    client.open(proxy, retry_for=0)
    proxy.faults = [answer(503, json=BUSY, headers={"Retry-After": "10"})]
    assert outcome(client("spend", spend(1, 1))) == (503, True)
    assert outcome(client("spend", {**spend(1, 1), "tenant": "b"})) == ("admitted", False)
    client("add", "a", "item")
    assert client("flush") is None
    proxy.faults = [answer(429, json=BUSY, headers={"Retry-After": "10"})]
    assert [outcome(client("spend", spend(id, 1))) for id in (2, 3)] == [(429, False)] * 2


def test_after_a_503_a_spend_tries_the_next_url_and_then_obeys_retry_after(client, proxy, second):
    client.open(proxy, second)
    proxy.faults = [answer(503, json=BUSY, headers={"Retry-After": "1"})]
    second.faults = [answer(503, json=BUSY, headers={"Retry-After": "10"})]
    assert outcome(client("spend", spend(1, 1))) == ("admitted", False)
    (first, retry), (elsewhere,) = proxy.seen, second.seen
    assert first.at < elsewhere.at < retry.at
    assert retry.at - first.at >= 1


def test_a_refusal_or_error_reports_an_earlier_unknown_outcome(client, proxy):
    for fault, may_count in [
        (lose_answer, True),
        (problem(503, "timed-out"), True),
        (answer(504), True),
        (problem(429, "limited"), False),
    ]:
        proxy.faults = [fault]
        assert outcome(client("spend", spend(1, 11))) == ("refused", may_count)
        proxy.faults = [fault, problem(403, "forbidden")]
        assert outcome(client("spend", spend(1, 11))) == (403, may_count)


def test_a_void_cancels_a_spend_whose_answer_was_lost(client, service, proxy):
    client.open(proxy, retry_for=0)
    proxy.faults = [lose_answer]
    error = client("spend", spend(1, 4))
    assert (outcome(error), total(service)) == ((None, True), "4")
    assert "post zeros at revision 1" in error["message"]
    client.open(proxy)
    client("void_readings", "a", ["1"])
    assert (outcome(client("spend", spend(1, 4))), total(service)) == ((409, False), "0")


def test_a_deadline_leaves_a_doubt_only_after_a_request(client, proxy):
    assert (outcome(client("spend", spend(1, 1), 0)), proxy.seen) == ((None, False), [])
    released = threading.Event()
    proxy.faults = [lambda forward: released.wait(WAIT_MAX_S) and None] * 8
    # On a busy machine, a short deadline can pass before the request leaves.
    for doublings in range(8):
        error = client("spend", spend(1, 1), 0.2 * 2**doublings)
        if error["may_count"]:
            break
    released.set()
    assert outcome(error) == (None, True)
    assert "deadline" in error["message"]


def test_a_spend_that_times_out_pauses_no_other_tenant(client, proxy):
    released = threading.Event()
    proxy.faults = [lambda forward: released.wait(WAIT_MAX_S) and None]
    # Without retries, a call to a paused coordinator fails unsent.
    client.open(proxy, timeout=2, retry_for=0)
    slow, other = [outcome(client("spend", {**spend(1, 1), "tenant": tenant})) for tenant in "ab"]
    released.set()
    assert slow == (None, True)
    # On a busy machine, the second spend can time out too.
    assert other in [("admitted", False), (None, True)]


def test_a_refused_connection_leaves_no_doubt(client, proxy):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        down = SimpleNamespace(url=f"http://127.0.0.1:{unused.getsockname()[1]}")
        client.open(down, retry_for=0)
        assert outcome(client("spend", spend(1, 1))) == (None, False)
        client.open(down, proxy)
        assert outcome(client("spend", spend(1, 11))) == ("refused", False)


def test_a_foreign_response_is_no_decision(client, proxy, request):
    # Rust's `ClientError::Unexpected` has no status, and Rust takes a proxy's 4xx as proof that nothing was stored.
    in_rust = {200: (None, True), 402: (402, False)}
    is_rust = request.node.callspec.params["client"] == "rust"
    for status, body in [(200, {}), (200, {"limits": []}), (402, {"limits": []})]:
        proxy.faults = [answer(status, json=body)]
        assert outcome(client("spend", spend(1, 1))) == (in_rust[status] if is_rust else (status, True))


# Rust's compiler rejects a mistyped field, and its errors have no `code`.
@pytest.mark.parametrize("client", ["python", "asyncio", "typescript"], indirect=True)
def test_a_mistyped_spend_is_not_sent_and_a_rejection_has_a_code(client, proxy):
    assert "form" in client("spend", spend(1, 1, form="2025-05-01"))["invalid"]
    assert "max" in client("spend", spend(1, 1, max=None))["invalid"]
    assert "revision" in client("spend", {**spend(1, 1), "time": 1_746_057_600_000, "revision": 1})["invalid"]
    assert not proxy.seen
    client("erase", "a")
    assert client("spend", spend(1, 1))["code"] == "tenant-erased"


def test_errors_name_their_cause(client, proxy):
    error = client("spend", spend(1, 1, meter="tokns"))
    assert outcome(error) == (422, False)
    assert "tokns" in error["message"]
    proxy.faults = [problem(404, "not-found")]
    assert "a proxy hides the path" in client("spend", spend(1, 1))["message"]


def test_a_spend_is_not_queued(client, service, proxy):
    proxy.faults = [problem(403, "forbidden")]
    assert outcome(client("spend", spend(1, 5))) == (403, False)
    assert (client("flush"), total(service)) == (None, "0")


@pytest.mark.parametrize("client", ["python", "asyncio", "typescript"], indirect=True)
def test_all_limits_of_a_plan_can_be_sent(client):
    def states(id, limits):
        result = client("spend", {**spend(id, 5), "dimensions": {"model": "small"}, "limits": limits})
        assert result["admitted"]
        return result["limits"]

    small, large = ({"meter": "tokens", "max": 10, "where": {"model": it}} for it in ("small", "large"))
    assert states(1, []) == []
    applied = {"total": "10", "remaining": "0", "exceeded": False}
    skipped = {"total": "0", "remaining": "1", "exceeded": False, "skipped": True}
    assert states(2, [small] * 15 + [{**large, "max": 1}]) == [applied] * 15 + [skipped]


def test_python_threads_fill_a_limit_exactly_and_errors_can_be_pickled(python, service):
    python("""
        import pickle
        from concurrent.futures import ThreadPoolExecutor
        spend = lambda id: client.spend("a", id, {"tokens": 1}, limits=[Limit("tokens", 20)])
        assert sum(map(bool, ThreadPoolExecutor(4).map(spend, range(48)))) == 20
        try:
            raise AssertionError(spend("x" * 5000))
        except SpendError as error:
            assert vars(pickle.loads(pickle.dumps(error))) == vars(error)
    """)
    assert total(service) == "20"


def test_typescript_takes_no_invalid_date_for_an_open_end(node):
    node("""const limits = [{ meter: "tokens", max: 1n, from: new Date(NaN) }];
        await assert.rejects(client.spend({ tenant: "a", id: 1, values: { tokens: 1 }, limits }), RangeError);""")
