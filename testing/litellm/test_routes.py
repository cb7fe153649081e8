"""A team's key reaches a provider only on routes that are billed, also if the caller leaves.

Invariant: each route here leads to the mock provider, even if the callback fails to refuse it.
"""

from decimal import Decimal

import httpx
import pytest
import yaml
from gateway import CHAT, Gateway, new_team
from harness import until
from provider import Json

PASS_THROUGH = [
    "/openai_passthrough/v1/chat/completions",
    "/openai/v1/chat/completions",
    "/anthropic/v1/messages",
    "/gemini/v1beta/models/small:generateContent",
    "/forwarded",
]
UNBILLED = [
    "/v1/images/generations",
    "/v1/audio/speech",
    "/v1/responses/compact",
    "/v1beta/models/small:generateContent",
]
UNSTREAMED: list[Json] = [
    {},
    {"model": "unpriced"},
    {"path": "/v1/messages"},
    {"path": "/v1/messages", "model": "claude"},
    {"path": "/v1/responses", "input": "HOLD"},
]


def get(gateway: Gateway, team: str, path: str, **headers: str) -> httpx.Request:
    return gateway.http.build_request("GET", path, headers={"Authorization": f"Bearer sk-{team}", **headers})


@pytest.mark.parametrize("path", PASS_THROUGH + UNBILLED)
def test_a_route_that_is_not_billed_is_refused(gateway: Gateway, path: str) -> None:
    for team in "zero", new_team("budgeted"), new_team("unlimited"):
        # Gemini's route takes the key from the query.
        refusal = gateway.call(team, path=f"{path}?key=sk-{team}")
        assert refusal.status_code == 403 and f"{path} cannot be billed" in refusal.text
    assert gateway.provider.seen == []


def test_a_team_cannot_run_the_health_check_of_the_models(gateway: Gateway) -> None:
    assert gateway.http.send(get(gateway, "zero", "/health")).status_code == 403
    assert gateway.provider.seen == []


@pytest.mark.parametrize("path", ["/v1/realtime", "/v1/responses"])
def test_a_websocket_is_refused(gateway: Gateway, path: str) -> None:
    upgrade = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13"}
    upgrade["Sec-WebSocket-Key"] = "A" * 22 + "=="
    with gateway.connect(get(gateway, new_team("unlimited"), f"{path}?model=small", **upgrade)) as caller:
        assert caller.recv(100).startswith(b"HTTP/1.1 403")


@pytest.mark.parametrize("team", ["", "litellm-dashboard"])
def test_a_key_of_no_customer_may_pass_through(gateway: Gateway, team: str) -> None:
    assert gateway.call(team, path=PASS_THROUGH[0]).status_code == 200
    assert len(gateway.provider.seen) == 1


@pytest.mark.parametrize(
    ("path", "fields"),
    [
        ("/chat/completions", {}),
        ("/engines/small/chat/completions", {}),
        ("/openai/deployments/small/chat/completions", {}),
        ("/openai/deployments/embed/embeddings", {"model": "embed", "input": "hi"}),
        ("/openai/v1/responses", {"input": "hi"}),
    ],
)
def test_other_paths_of_a_billed_route_are_billed(gateway: Gateway, path: str, fields: Json) -> None:
    assert gateway.call("zero", path=path, **fields).status_code == 402
    team = new_team("budgeted")
    gateway.call(team, path=path, **fields).raise_for_status()
    assert gateway.tokens(team, 1) == [30]


def test_a_team_can_list_the_models(gateway: Gateway) -> None:
    for path in "/v1/models", "/v1/models/small", "/model/info", "/model_group/info":
        assert gateway.http.send(get(gateway, "zero", path)).status_code == 200, path


def test_a_call_must_name_its_model(gateway: Gateway) -> None:
    for path in CHAT, "/v1/completions", "/v1/messages", "/v1/responses", "/v1/embeddings":
        for model in None, ["small"]:
            assert gateway.call("zero", path=path, model=model, input="hi").is_error
    assert "without the name of a model" in gateway.call("zero", model=None).text
    assert gateway.provider.seen == []


def leave(gateway: Gateway, kind: str, fields: Json) -> str:
    """Hang up while the provider holds its answer, and return the team."""
    team = new_team(kind)
    gateway.provider.seen.clear()
    with gateway.connect(gateway.request(team, "HOLD", **fields)):
        until(lambda: gateway.provider.seen)
    return team


def test_a_call_whose_caller_leaves_is_billed_in_full(gateway: Gateway) -> None:
    teams = [leave(gateway, "budgeted", it) for it in UNSTREAMED]
    # During another call, LiteLLM notices that the callers have left.
    gateway.call("").raise_for_status()
    gateway.provider.released.set()
    assert [gateway.tokens(it, 1) for it in teams] == [[30]] * len(teams)


def test_cancel_on_disconnect_bills_the_prompt(gateway: Gateway) -> None:
    file = gateway.directory / "config.yaml"
    original = file.read_text()
    config = yaml.safe_load(original)
    config["general_settings"]["cancel_on_disconnect"] = True
    try:
        file.write_text(yaml.safe_dump(config))
        gateway.start()
        for kind in "budgeted", "unlimited":
            for fields in UNSTREAMED:
                (reading,) = gateway.billed(leave(gateway, kind, fields), 1)
                assert reading["values"]["tokens"] == "9"
                assert (Decimal(reading["values"]["cost"]) > 0) == (fields.get("model") != "unpriced")
    finally:
        gateway.kill()
        file.write_text(original)
