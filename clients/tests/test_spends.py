"""`spend` in Python and TypeScript.

Invariant: a spend that is not admitted either reports `may_count`, or leaves the total unchanged.
"""

import json
import socket
import threading
from datetime import datetime
from types import SimpleNamespace

import pytest
from harness import WAIT_MAX_S, answer, problem

each_client = pytest.mark.parametrize("client", ["python", "asyncio", "typescript"], indirect=True)


def spend(id, tokens, **limit):
    return {"tenant": "a", "id": id, "values": {"tokens": tokens}, "limits": [{"meter": "tokens", "max": 10, **limit}]}


def outcome(result):
    """The verdict or the error's status, and `may_count`."""
    if "status" in result:
        return result["status"], result["may_count"]
    verdicts = {(True, False): "admitted", (True, True): "repeat", (False, False): "refused"}
    return verdicts[result["admitted"], result["repeat"]], result["may_count"]


def total(service):
    return service.http.get("/items/a/meters/tokens?from=2025-01-01").json()["total"]


def lose_answer(forward):
    forward()


@each_client
def test_a_refusal_is_a_result_and_amounts_are_exact(client, service, proxy):
    assert outcome(client("spend", spend(1, 0.1))) == ("admitted", False)
    assert outcome(client("spend", spend(1, 0.1))) == ("repeat", False)
    refused = client("spend", spend(2, "9999999999999999.91", max="1e16"))
    assert outcome(refused) == ("refused", False)
    assert refused["limits"] == [{"total": "0.1", "remaining": "9999999999999999.9", "exceeded": True}]
    assert (len(proxy.seen), total(service)) == (3, "0.1")
    client("count", "a")
    assert proxy.seen[-1].tokens == proxy.seen[1].response.json()["after"]


@each_client
def test_every_field_of_a_limit_applies(client):
    def exceeded(id, user, day):
        period = {"from": f"2025-05-{day}", "to": f"2025-05-{day + 1}", "tz": "Asia/Tokyo"}
        daily = {"meter": "tokens", "max": 1, "measure": "count", "where": {"user": user}, **period}
        seats = {"meter": "tokens", "max": 2, "measure": "distinct", "of": "user"}
        more = {"time": f"2025-05-{day}T01:00:00+09:00", "dimensions": {"user": user}, "limits": [daily, seats]}
        return [it["exceeded"] for it in client("spend", {**spend(id, 5), **more})["limits"]]

    for id, (user, day) in enumerate([("ann", 14), ("b:ö", 14), ("ann", 13), ("ann", 15)]):
        assert exceeded(id, user, day) == [False, False]
    assert exceeded(8, "ann", 14) == [True, False]
    assert exceeded(9, "eve", 14) == [False, True]


@each_client
def test_retries_send_the_same_bytes_and_an_admission_ends_the_doubt(client, service, proxy, second):
    client.open(proxy, second)
    proxy.faults, second.faults = [lose_answer], [problem(503, "overloaded")]
    result = client("spend", spend(1, 10))
    assert (outcome(result), total(service)) == (("repeat", False), "10")
    (body,) = {seen.body for seen in proxy.seen + second.seen}
    assert datetime.fromisoformat(result["time"]) == datetime.fromisoformat(json.loads(body)["time"])


@each_client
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


@each_client
def test_a_void_cancels_a_spend_whose_answer_was_lost(client, service, proxy):
    client.open(proxy, retry_for=0)
    proxy.faults = [lose_answer]
    error = client("spend", spend(1, 4))
    assert (outcome(error), total(service)) == ((None, True), "4")
    assert "void its id" in error["message"]
    client.open(proxy)
    client("void_readings", "a", [1])
    assert (outcome(client("spend", spend(1, 4))), total(service)) == ((409, False), "0")


@each_client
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


@each_client
def test_a_refused_connection_leaves_no_doubt(client, proxy):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        down = SimpleNamespace(url=f"http://127.0.0.1:{unused.getsockname()[1]}")
        client.open(down, retry_for=0)
        assert outcome(client("spend", spend(1, 1))) == (None, False)
        client.open(down, proxy)
        assert outcome(client("spend", spend(1, 11))) == ("refused", False)


@each_client
def test_a_foreign_response_is_no_decision(client, proxy):
    for status, body in [(200, {}), (200, {"limits": []}), (402, {"limits": []})]:
        proxy.faults = [answer(status, json=body)]
        assert outcome(client("spend", spend(1, 1))) == (status, True)


@each_client
def test_errors_name_their_cause(client, proxy):
    assert "form" in client("spend", spend(1, 1, form="2025-05-01"))["invalid"]
    assert "max" in client("spend", spend(1, 1, max=None))["invalid"]
    assert "revision" in client("spend", {**spend(1, 1), "time": "2025-05-01T00:00:00+00:00", "revision": 1})["invalid"]
    assert not proxy.seen
    error = client("spend", spend(1, 1, meter="tokns"))
    assert outcome(error) == (422, False)
    assert "tokns" in error["message"]
    proxy.faults = [problem(404, "not-found")]
    assert "single node" in client("spend", spend(1, 1))["message"]
    client("erase", "a")
    assert client("spend", spend(1, 1))["code"] == "tenant-erased"


@each_client
def test_a_spend_neither_flushes_nor_is_queued(client, service, proxy):
    client("add_reading", {"tenant": "a", "id": "queued", "values": {"tokens": 100}, "time": None})
    assert outcome(client("spend", spend(1, 10))) == ("admitted", False)
    proxy.faults = [problem(403, "forbidden")]
    assert outcome(client("spend", spend(2, -5))) == (403, False)
    assert (client("flush"), total(service)) == (None, "110")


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
