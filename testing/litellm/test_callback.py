"""`examples/litellm` in the real proxy: every served call is billed once, and budgets hold.

LiteLLM starts slowly, so the tests share a proxy, and the test that ends it comes last.
"""

from concurrent.futures import ThreadPoolExecutor

import pytest
from gateway import Gateway, new_team
from harness import WAIT_MAX_S, until
from provider import Json

MESSAGES = {"path": "/v1/messages", "model": "claude"}


@pytest.fixture(params=["unlimited", "budgeted"])
def team(request: pytest.FixtureRequest) -> str:
    return new_team(request.param)


def test_repeated_ids_and_no_log_do_not_make_calls_free(gateway: Gateway, team: str) -> None:
    metadata = {"headcount_call": "same", "user_api_key_team_id": "other", "deployment_model_name": "free"}
    variants = [{"no-log": True}, {"litellm_call_id": "same"}, {"metadata": metadata}, {"litellm_metadata": metadata}]
    for fields in variants * 2:
        assert gateway.call(team, **fields).json()["id"] == "chatcmpl-7"
    expected = {"tokens": "30", "cost": "0.0000135"}, {"model": "small"}
    assert [(it["values"], it["dimensions"]) for it in gateway.billed(team, 8)] == [expected] * 8
    assert gateway.readings("other") == []


@pytest.mark.parametrize(
    "fields",
    [
        {"stream": True},
        {"stream": True, "no-log": True, "stream_options": {"include_usage": False}},
        MESSAGES,
        {**MESSAGES, "stream": True},
        {"path": "/v1/responses", "input": "hi", "metadata": {"topic": "tea"}},
        {"path": "/v1/embeddings", "input": "hi", "model": "embed"},
    ],
)
def test_each_kind_of_call_has_one_reading(gateway: Gateway, team: str, fields: Json) -> None:
    gateway.call(team, **fields).raise_for_status()
    assert gateway.tokens(team, 1) == [30]
    assert [it["revision"] for it in gateway.readings(team)] == [0]
    assert "headcount" not in gateway.provider.seen[0]


def test_fetching_a_stored_response_does_not_bill_it_again(gateway: Gateway, team: str) -> None:
    id = gateway.call(team, path="/v1/responses", input="hi").json()["id"]
    gateway.http.get(f"/v1/responses/{id}", headers={"Authorization": f"Bearer sk-{team}"}).raise_for_status()
    assert billed_before_another_call(gateway, team) == [30]


def billed_before_another_call(gateway: Gateway, team: str) -> list[int]:
    """A later call's reading shows that the spool has delivered all earlier ones."""
    gateway.call(team, path="/v1/embeddings", input="hi", model="embed").raise_for_status()
    until(lambda: any(it.get("dimensions") == {"model": "embed"} for it in gateway.readings(team)))
    return [int(it["values"]["tokens"]) for it in gateway.billed(team, 1) if it["dimensions"] != {"model": "embed"}]


def test_a_key_without_a_team_is_served(gateway: Gateway) -> None:
    assert gateway.call("", max_tokens=2_000_000).status_code == 200


def test_a_failure_is_free(gateway: Gateway, team: str) -> None:
    usage = {"combined_usage_object": {"total_tokens": -5, "completion_tokens": 1}, "response_cost": -5}
    for fields in {}, {"stream": True}, MESSAGES, {"model": "unknown"}, {"model": "unknown", **usage}:
        assert gateway.call(team, "REFUSE", **fields).is_client_error
    assert billed_before_another_call(gateway, team) == []


@pytest.mark.parametrize("fields", [{"prompt": "FLAKY"}, {"model": "down"}], ids=["retry", "fallback"])
def test_only_the_attempt_that_succeeds_is_billed(gateway: Gateway, team: str, fields: Json) -> None:
    gateway.call(team, **fields).raise_for_status()
    assert len(gateway.provider.seen) > 1
    (reading,) = gateway.billed(team, 1)
    assert gateway.readings(team) == [reading]
    assert (reading["values"]["tokens"], reading["dimensions"]) == ("30", {"model": "small"})


def test_calls_that_cannot_be_billed_are_refused(gateway: Gateway, team: str) -> None:
    assert gateway.call(team, model="small,small").status_code == 400
    assert "cannot be billed" in gateway.call(team, path="/v1/responses", input="hi", background=True).text
    assert gateway.provider.seen == []


def test_a_caller_who_leaves_before_the_first_chunk_frees_the_budget(gateway: Gateway) -> None:
    team = new_team("budgeted")
    with gateway.connect(gateway.request(team, "SILENT", stream=True, max_tokens=5000)):
        until(lambda: gateway.provider.seen)
    gateway.provider.released.set()
    assert sum(gateway.tokens(team, 0)) <= 30
    assert gateway.readings(team) == gateway.billed(team, 0)


def test_a_budget_admits_exactly_10_of_40_concurrent_calls(gateway: Gateway) -> None:
    with ThreadPoolExecutor(40) as pool:
        calls = [pool.submit(gateway.call, "ten", "HOLD") for _ in range(40)]
        until(lambda: sum(it.done() for it in calls) + len(gateway.provider.seen) == 40)
        reserved = [it["dimensions"] for it in gateway.readings("ten")]
        gateway.provider.released.set()
    assert sorted(it.result().status_code for it in calls) == [200] * 10 + [402] * 30
    assert [(it["model"], it["headcount_reserved"]) for it in reserved] == [("small", "true")] * 10
    assert gateway.tokens("ten", 10) == [30] * 10


def test_failures_and_settlements_free_the_estimate(gateway: Gateway) -> None:
    assert [gateway.call("tight", "REFUSE", max_tokens=150).status_code for _ in range(3)] == [400] * 3
    for count in 1, 2:
        assert gateway.call("tight", max_tokens=150).status_code == 200
        assert gateway.tokens("tight", count) == [30] * count
    assert "may use 152 tokens; the monthly budget has 140 left" in gateway.call("tight", max_tokens=150).text


def test_the_estimate_covers_the_prompt_and_the_output(gateway: Gateway) -> None:
    image = {"type": "image_url", "image_url": {"url": "data:image/png;base64," + "A" * 100_000}}
    for fields, tokens in [
        ({"prompt": "é" * 200}, 129),
        ({"n": 3}, 86),
        ({"max_tokens": "500"}, 502),
        ({"max_tokens": None}, 4098),
        ({"max_tokens": -1}, 4098),
        ({"messages": [{"role": "user", "content": [image]}]}, 1032),
        ({"path": "/v1/responses", "input": "hi", "max_output_tokens": 50}, 51),
        ({"path": "/v1/embeddings", "input": "hi", "model": "embed"}, 1),
        (MESSAGES, 30),
    ]:
        refusal = gateway.call("zero", **fields)
        assert refusal.status_code == 402 and f"may use {tokens} tokens" in refusal.text
    assert gateway.call("zero", max_tokens=10**30).status_code == 400
    assert gateway.provider.seen == gateway.readings("zero") == []


def test_an_outage_loses_nothing_and_refuses_teams_with_a_budget(gateway: Gateway) -> None:
    unlimited, budgeted = new_team("unlimited"), new_team("budgeted")
    gateway.service.kill()
    statuses = [gateway.call(it).status_code for it in [unlimited] * 14 + [budgeted]]
    gateway.service.start()
    assert statuses == [200] * 14 + [503]
    assert gateway.tokens(unlimited, 14) == [30] * 14
    assert billed_before_another_call(gateway, budgeted) == []


def test_sigterm_delivers_the_calls_in_flight_and_the_spool_outlasts_a_restart(gateway: Gateway) -> None:
    teams = [new_team("unlimited"), new_team("budgeted")]
    with ThreadPoolExecutor(12) as pool:
        calls = [pool.submit(gateway.call, it, "HOLD", stream=stream) for it in teams * 3 for stream in (False, True)]
        until(lambda: len(gateway.provider.seen) == 12)
        gateway.process.terminate()
        until(lambda: not gateway.is_listening())
        gateway.provider.released.set()
    gateway.process.wait(WAIT_MAX_S)
    assert [it.result().status_code for it in calls] == [200] * 12
    for team in teams:
        assert [it["values"] for it in gateway.readings(team)] == [{"tokens": "30", "cost": "0.0000135"}] * 6

    gateway.service.kill()
    gateway.start(HEADCOUNT_FAIL_OPEN="true")
    assert [gateway.call(it).status_code for it in teams] == [200, 200]
    gateway.process.terminate()
    gateway.process.wait(WAIT_MAX_S)
    assert "keep the spool for the next start" in gateway.log.read_text()
    gateway.service.start()
    gateway.start()
    assert [gateway.tokens(it, 7) for it in teams] == [[30] * 7] * 2
