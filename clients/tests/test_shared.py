"""The cases that every client passes."""

import threading
import time
from email.utils import formatdate

import pytest
from harness import WAIT_MAX_S, answer, problem, until
from httpx import Response

# 2025-05-01T23:00:00Z, which is 2 May in Berlin.
TIME = 1746140400


def cut(forward):
    return None


def cut_after_commit(forward):
    forward()


def cut_in_response(forward):
    return Response(200, content=forward().content[:5], headers={"Content-Length": "99"})


def inexact(forward):
    return Response(200, json={**forward().json(), "exact": False})


def hang_until(event):
    def fault(forward):
        event.wait(WAIT_MAX_S)

    return fault


def test_reads_include_what_was_added(client):
    odd = 'a/b ?#%+&"\\é😀'
    for id in (odd, odd, "😀" * 512, '"', "\\"):
        client("add", odd, id)
    assert client("count", odd) == 4
    assert (client("lookup", odd, odd), client("lookup", odd, "other")) == (True, False)
    assert [row["count"] for row in client("counts", [odd, "other"])] == [4, 0]
    assert client("counts", []) == []
    assert client("count", "..") == {"status": 400}


def test_events_usage_and_pages(client, proxy):
    tenants = [f"a +{n}" for n in range(5)]
    for tenant in [*tenants, "b"]:
        client("add", tenant, "timeless")
        client("add", tenant, "ann", TIME)
    usage = client("usage", "b", "2025-05-01", "2025-05-03", "day", "Europe/Berlin")
    assert [bucket["count"] for bucket in usage["buckets"]] == [0, 1]
    assert [(row["tenant"], row["count"]) for row in client("tenants", "a ")] == [(it, 2) for it in tenants]
    assert [row["total"] for row in client("usage_by_tenant", "", "2025-01-01")] == [1] * 6
    assert "to" in proxy.seen[-1].query


def test_batches_leave_by_size_and_by_age(client, proxy, service):
    client.open(proxy, batch_size=10)
    client("fill", "size", 10)
    until(lambda: service.count("size") == 10)
    assert client("flush") is None and len(proxy.seen) == 1
    client.open(proxy, max_age=0.01)
    client("add", "age", "1")
    until(lambda: service.count("age") == 1)
    assert client("flush") is None


def test_a_full_queue_makes_add_wait(client, proxy):
    release = threading.Event()
    proxy.faults = [hang_until(release)]
    client.open(proxy, max_pending=10)
    client.begin("fill", "a", 35)
    until(lambda: proxy.seen)
    assert not client.has_answered(within=0.05)
    release.set()
    assert client.result() is None
    assert client("count", "a") == 35


def test_cut_connections_are_retried_with_the_same_bytes(client, proxy):
    proxy.faults = [cut, cut_after_commit, cut_in_response]
    client("add", "a", "1", TIME)
    assert client("flush") is None
    assert [seen.body for seen in proxy.seen] == [proxy.seen[0].body] * 4
    proxy.faults = [cut]
    assert client("count", "a") == 1


def test_429_waits_for_retry_after(client, proxy, second):
    proxy.faults = [answer(429, headers={"Retry-After": "1"})]
    client.open(proxy, second)
    client("fill", "a", 3)
    assert client("count", "a") == 3
    # A slow machine can only lengthen this.
    assert proxy.seen[1].at - proxy.seen[0].at >= 1
    assert not second.seen


def test_a_retry_after_beyond_the_budget_ends_a_flush_and_keeps_the_items(client, proxy):
    proxy.faults = [answer(503, headers={"Retry-After": formatdate(time.time() + 86400, usegmt=True)})]
    client.open(proxy, retry_for=5)
    client("add", "a", "1")
    assert client.kept("flush") == ["1"]
    assert len(proxy.seen) == 1


def test_a_long_retry_after_counts_as_ten_seconds(client, proxy):
    proxy.faults = [answer(503, headers={"Retry-After": "3600"})]
    client.open(proxy, retry_for=60)
    client.begin("count", "a")
    until(lambda: proxy.seen)
    # An hour would be beyond the budget, and so fail at once.
    assert not client.has_answered(within=0.3) or client.result() == 0


def test_the_rate_limit_of_a_key_loses_nothing(client, proxy, service):
    client.open(proxy, key=service.require_key("--items-per-s", "100"), batch_size=150)
    client("fill", "a", 151)
    assert client("count", "a") == 151


def test_413_splits_down_to_the_item_that_is_too_large(client, proxy, service):
    service.start("--items-max", "30", "--body-bytes-max", "2000")
    client("fill", "a", 100)
    assert client("count", "a") == 100
    for id in ("1", "😀" * 512, "2"):
        client("add", "a", id)
    assert client("flush") == {"undelivered": [["😀" * 512, False]]}
    assert client("count", "a") == 102


def test_408_halves_a_batch_and_repeats_a_single_item(client, proxy):
    proxy.faults = [answer(408)] * 3
    client("fill", "a", 4)
    assert client("count", "a") == 4
    assert [len(seen.body.splitlines()) for seen in proxy.seen[:3]] == [4, 2, 1]
    assert proxy.seen[3].body.startswith(proxy.seen[2].body)


def test_long_items_make_smaller_batches(client, proxy):
    client("fill", "a" * 256, 4000)
    assert client("count", "a" * 256) == 4000
    assert max(len(seen.body) for seen in proxy.seen) <= 2**20


def test_kill_9_loses_nothing(client, proxy, service):
    proxy.faults = [lambda forward: forward(), lambda forward: forward() and service.kill()]
    client.open(proxy, batch_size=100, max_pending=300)
    client.begin("fill", "a", 1000)
    until(lambda: len(proxy.seen) > 2)
    service.start()
    assert client.result() is None
    assert client("count", "a") == 1000
    # One token for each run of the service.
    assert len(proxy.seen[-1].tokens) == 2 and "consistency" not in proxy.seen[-1].query


def test_failover_carries_the_token(client, proxy, second):
    client.open(proxy, second)
    client("add", "a", "1")
    client("flush")
    client("add", "a", "2")
    client("flush")
    proxy.faults = [answer(503)]
    assert client("count", "a") == 2
    assert second.seen[0].query == {"after": proxy.seen[1].response.json()["token"]}
    second.faults = [cut_after_commit] * 100
    client("add", "a", "3")
    assert client("count", "a") == 3


def test_a_coordinator_that_hangs_is_left(client, proxy, second):
    release = threading.Event()
    proxy.faults = [hang_until(release)] * 1000
    second.faults = [answer(200, json={"count": 7, "exact": True})] * 1000
    client.open(proxy, second, timeout=0.25)
    assert client("count", "a") == 7
    release.set()


def test_tokens_are_merged_over_partitions(client, proxy, service):
    service.data += "-partitioned"
    service.start("--partitions", "2")
    client.open(proxy, batch_size=1)
    client("fill", "a", 120)
    assert client("count", "a") == 120 and "consistency" not in proxy.seen[-1].query
    last = proxy.seen[-2].response.json()
    assert proxy.seen[-1].tokens == last["after"] and len(last["after"][0]) > len(last["token"])


def test_an_earlier_release_gets_strong_reads(client, proxy):
    proxy.headers.remove("Headcount-After")
    client.open(proxy, batch_size=1)
    client("fill", "a", 2)
    client("flush")
    # A read that is wrong in itself changes nothing.
    assert client("counts", [""]) == {"status": 400}
    proxy.faults = [answer(400, json={"detail": "after must not be repeated."})]
    assert [client("count", "a") for _ in range(2)] == [2, 2]
    asked = [(len(seen.tokens), seen.query.get("consistency")) for seen in proxy.seen[-3:]]
    assert asked == [(2, None), (1, "strong"), (1, "strong")]


def test_a_client_outlives_a_service_that_cannot_honour_its_old_tokens(client, proxy, service):
    # After one partition, the next directory lacks the token's batch. After four, it refuses the token.
    for partitions in ("1", "4"):
        service.data += "-next"
        service.start("--partitions", partitions)
        client.open(proxy)
        client("fill", "a", 50)
        client("flush")
        service.data += "-next"
        service.start("--partitions", "1")
        client("add", "a", "1")
        assert client("count", "a") == 1
        assert proxy.seen[-1].query == {"after": proxy.seen[-3].response.json()["token"], "consistency": "strong"}


def test_tokens_that_are_not_merged_do_not_pile_up(client, proxy):
    proxy.headers.remove("Headcount-After")
    client.open(proxy, batch_size=1)
    client("fill", "a", 120)
    assert client("count", "a") == 120
    assert proxy.seen[-1].query == {"after": proxy.seen[-2].response.json()["token"], "consistency": "strong"}


def test_invalid_items_come_back_alone(client):
    for item in (["a", "1"], ["", ""], ["a", "x\ny"], ["a", "old", 5], ["a", "2", TIME]):
        assert client("add", *item) is None
    assert client("add", "a", "x" * 5000) == {"undelivered": [["x" * 5000, False]]}
    assert client("count", "a") == {"undelivered": [["x\ny", False], ["old", False]]}
    assert (client("count", "a"), client("flush")) == (2, {"undelivered": [["", False]]})


def test_a_forbidden_tenant_comes_back_alone(client, proxy, service):
    key = service.require_key("--prefix", "a")
    assert client("count", "a") == {"status": 401}
    client.open(proxy, key=key, strong=True)
    for tenant in ("a1", "b", "a2", "a3"):
        client("add", tenant, tenant)
    assert client("flush") == {"undelivered": [["b", False]]}
    assert len(client("tenants", "a")) == 3
    assert proxy.seen[-1].query["consistency"] == "strong"


def test_an_outage_keeps_what_was_taken_and_a_full_queue_refuses_the_rest(client, proxy, service):
    service.kill()
    client.open(proxy, retry_for=0, batch_size=2, max_pending=5)
    results = [client("add", "a", str(n)) for n in range(8)]
    assert results == [None] * 5 + [{"undelivered": [[id, True]]} for id in "567"]
    assert client.kept("flush") == client.kept("count", "a") == list("01234")
    service.start()
    until(lambda: service.count("a") == 5)
    assert client("flush") is None


def test_a_refusal_of_every_post_is_no_acknowledgement_and_keeps_the_items(client, proxy):
    redirect = answer(302, headers={"Location": "/healthz"})
    others = [answer(200, text="<html>"), answer(200, json={"accepted": 0}), redirect]
    for id, fault in enumerate([*others, problem(401, "key-required"), problem(404, "not-found")]):
        proxy.faults = [fault] * 1000
        client("add", "a", str(id))
        assert client.kept("flush") == [str(id)]
        proxy.faults = []
        until(lambda count=id + 1: proxy.service.count("a") == count)
        assert client("flush") is None


def test_an_outage_that_ends_before_the_probe_blames_no_item(client, proxy):
    proxy.faults = [answer(200, text="<html>")]
    client("add", "a", "1")
    assert client("flush") is None
    assert client("count", "a") == 1


def test_an_item_that_a_firewall_refuses_comes_back_alone(client, proxy):
    proxy.faults = [lambda forward: answer(403)(forward) if b"<script>" in proxy.seen[-1].body else forward()] * 1000
    client("fill", "a", 20)
    client("add", "a", "<script>")
    assert client("flush") == {"undelivered": [["<script>", False]]}
    assert client("count", "a") == 20


FOREIGN = [
    answer(302, headers={"Location": "/healthz"}),
    answer(200, text="<html>Log in"),
    answer(200, json={"ok": True}),
    answer(403, json={"message": "Forbidden"}),
    *(answer(status, text="<html>") for status in (401, 403, 404, 405)),
]


def test_a_response_of_something_else_causes_failover(client, proxy, second):
    for id, fault in enumerate(FOREIGN):
        proxy.faults = [fault] * 2
        client.open(proxy, second)
        client("add", "a", str(id))
        assert client("flush") is None
        client.open(proxy, second)
        assert client("count", "a") == id + 1
    assert len(proxy.seen) == len(second.seen) == 2 * len(FOREIGN)


def test_a_response_of_something_else_at_all_urls_ends_a_flush_at_once(client, proxy, second):
    client.open(proxy, second)
    for tenant in "ab":
        client("add", tenant, tenant)
    for fault in FOREIGN:
        proxy.faults, second.faults = [fault] * 1000, [fault] * 1000
        assert client.kept("flush") == ["a", "b"]
    assert proxy.seen and second.seen


@pytest.mark.parametrize("client", ["python", "asyncio", "typescript"], indirect=True)
def test_a_proxy_that_asks_for_a_password_is_named(client, proxy):
    def why(challenge, **body):
        proxy.faults = [answer(401, headers={"WWW-Authenticate": challenge}, **body)]
        return client("why", "count", "a")

    client.open(proxy, key="valid")
    for challenge in ('Basic realm="staff"', "Negotiate, basic"):
        message = why(challenge, text="<html>")
        assert "a proxy" in message and "basic authentication" in message and "key" not in message
    assert "not from Headcount" in why('Bearer realm="basic plan"', text="<html>")
    assert "its own" in why("Basic", json={"type": "urn:headcount:problem:key-required", "detail": "its own"})


def test_counts_of_many_names_take_several_requests(client, proxy):
    names = [f"{n:036}" for n in range(200)] + ["😀" * 256] + [str(n) for n in range(900)]
    for name in (names[0], names[200], names[-1]):
        client("add", name, "1")
    rows = client("counts", names)
    assert [row["tenant"] for row in rows] == names
    assert [at for at, row in enumerate(rows) if row["count"]] == [0, 200, 1100]
    assert max(len(seen.target) for seen in proxy.seen) < 3700
    client.open(proxy)
    proxy.faults = [inexact]
    assert len(client("counts", names)["inexact"]) == len(names)


def test_usage_sends_the_period_as_given_and_returns_warnings(client, proxy):
    def warned(forward):
        return Response(200, json={**forward().json(), "warnings": ["look"]})

    period = ("2025-03-01T00:00:00+01:00", "2025-05-01T00:00:00+01:00", "month", None)
    assert client("usage", "a", *period).get("warnings", []) == []
    assert proxy.seen[-1].query["from"] == period[0] and "tz" not in proxy.seen[-1].query
    proxy.faults = [warned] * 2
    assert client("usage", "a", *period)["warnings"] == ["look"]
    client("add", "a", "1")
    assert client("count", "a") == 1


def test_an_inexact_answer_is_an_error(client, proxy, second):
    client("add", "a", "1")
    client("flush")
    proxy.faults = [inexact] * 3
    assert client("count", "a") == {"inexact": 1}
    assert "inexact" in client("tenants", "")
    client.open(proxy, second)
    assert client("count", "a") == 1


def test_voids_are_durable_and_seen(client, proxy, service):
    client.open(proxy, batch_size=3)
    client("fill", "a", 10)
    client("flush")
    proxy.faults = [cut_after_commit]
    assert client("void", "a", "user-0") is None
    assert client("count", "a") == 9
    assert proxy.seen[-1].query == {"after": proxy.seen[-2].response.json()["token"]}
    assert client("void", "a", []) is None
    client("add", "a", "")
    client("add", "a", "late", TIME)
    assert client("void", "a", ["user-1", "..", "user-2", "late"]) == {"undelivered": [["..", False]]}
    service.start()
    assert client("flush") == {"undelivered": [["", False]]}
    assert client("count", "a") == 7
    states = [client("state", "a", id) for id in ("late", "user-3")]
    assert [(it["counted"], it["voided"]) for it in states] == [(False, True), (True, False)]


def test_a_token_that_a_void_overtakes_is_not_enough(client, proxy):
    committed, release = threading.Event(), threading.Event()

    def late(forward):
        response = forward()
        committed.set()
        release.wait(WAIT_MAX_S)
        return response

    proxy.faults = [late]
    client.open(proxy, batch_size=1)
    client("add", "a", "1")
    until(committed.is_set)
    assert client("void", "a", "1") is None
    release.set()
    assert client("count", "a") == 0
    assert set(proxy.seen[-1].tokens) == {seen.response.json()["token"] for seen in proxy.seen[:2]}


def test_erase_and_reopen_come_after_what_is_queued(client, proxy):
    gone = "a/b?é"
    client("add", gone, "before", TIME)
    client("add", "b", "")
    assert client("erase", gone) is None
    assert client("flush") == {"undelivered": [["", False]]}
    assert [(it["count"], it.get("erased", False)) for it in client("counts", [gone, "b"])] == [(0, True), (0, False)]
    assert proxy.seen[-1].query["after"] == proxy.seen[-2].response.json()["token"]
    assert client("usage", gone, "2025-05-01", "2025-05-03", "day", "UTC")["erased"]
    assert client("state", gone, "before")["erased"]
    assert client("void", gone, "1") == {"undelivered": [["1", False]]}
    client("add", gone, "between")
    client("add", "b", "1")
    assert client("reopen", gone) is True
    assert client("flush") == {"undelivered": [["between", False]]}
    client("add", gone, "after")
    assert client("reopen", gone) is False
    assert (client("count", gone), client("count", "b")) == (1, 1)


def test_taking_back_is_retried_or_refused(client, proxy, service):
    proxy.faults = [cut_after_commit]
    assert client("erase", "a") is None
    proxy.faults = [problem(409, "in-cluster"), problem(409, "reopening")]
    assert client("reopen", "a") == {"status": 409}
    assert client("reopen", "a") is True
    client.open(proxy, key=service.require_key())
    assert client("void", "a", "1") == {"undelivered": [["1", False]]}
    for method in ("erase", "reopen"):
        assert client(method, "a") == {"status": 403}
        assert client(method, "..") == {"status": 400}
        proxy.faults = [answer(200, json={"ok": True})]
        assert "status" in client(method, "a")
