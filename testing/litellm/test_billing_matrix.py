"""Every route, name of a model and ending of a call in the real proxy, against a model of what must be billed.

Invariant: `expected` knows only the README's table and what the mock provider has sent.
"""

from __future__ import annotations

import contextlib
import enum
import itertools
import json
import threading
from decimal import Decimal
from typing import NamedTuple

import httpx
from gateway import CHAT, Gateway, new_team
from harness import until

COMPLETIONS, RESPONSES, MESSAGES, EMBEDDINGS = "/v1/completions", "/v1/responses", "/v1/messages", "/v1/embeddings"
# The name in a request, and the `model_name` that answers. `down` falls back, and the fallback of `first` fails.
ANSWERING = {
    "small": "small",
    "claude": "claude",
    "alias": "small",
    "openai/gpt-4o-mini": "small",
    "down": "small",
    "first": "first",
    "embed": "embed",
}
WHOLE_TOKENS = 30
# A token of the prompt, and the two words that the caller has read.
PART_TOKENS_MIN = 3
FREE = "a call ended without usage, and is free unless LiteLLM reports it later: "


class Ending(enum.Enum):
    """The values are the prompts that choose the provider's behaviour."""

    WHOLE = "hi"
    REFUSED = "REFUSE"
    # The provider must not finish, because LiteLLM reads some streams to their end and would bill the whole.
    CALLER_LEAVES = "PAUSE BREAK LATER"
    CONNECTION_BREAKS = "PAUSE BREAK"
    STREAM_STOPS_EARLY = "PAUSE STOP"
    ERROR_EVENT = "PAUSE ERROR"


class Case(NamedTuple):
    path: str
    model: str
    stream: bool
    ending: Ending


class Outcome(NamedTuple):
    status: int
    reached_provider: bool
    # The model and the share of the answer, for each reading.
    billed: list[tuple[str, str]]
    is_logged: bool = False


def cases() -> list[Case]:
    models = [it for it in ANSWERING if it != "embed"]
    routes = list(itertools.product([CHAT, COMPLETIONS, RESPONSES, MESSAGES], models))
    streams = [Case(*route, True, ending) for route in routes for ending in Ending]
    routes.append((EMBEDDINGS, "embed"))
    return streams + [Case(*route, False, ending) for route in routes for ending in (Ending.WHOLE, Ending.REFUSED)]


def expected(case: Case) -> Outcome:
    if case.stream and case.path == COMPLETIONS:
        return Outcome(400, False, [])
    if case.ending is Ending.REFUSED:
        return Outcome(400, True, [])
    return Outcome(200, True, [(ANSWERING[case.model], "whole" if case.ending is Ending.WHOLE else "part")])


def send(gateway: Gateway, team: str, case: Case) -> tuple[int, bool]:
    """Play the case, and return the status and whether the provider was called."""
    gateway.provider.seen.clear()
    released = gateway.provider.released = threading.Event()
    prompt = case.ending.value
    body = {"model": case.model, "num_retries": 0, **({"stream": True} if case.stream else {})}
    if case.path in (CHAT, MESSAGES):
        body |= {"messages": [{"role": "user", "content": prompt}], "max_tokens": 28}
    else:
        body["prompt" if case.path == COMPLETIONS else "input"] = prompt
    with gateway.http.stream("POST", case.path, json=body, headers={"Authorization": f"Bearer sk-{team}"}) as response:
        # LiteLLM passes some breaks on to the caller.
        with contextlib.suppress(httpx.RemoteProtocolError):
            for line in response.iter_lines():
                if " two" in line:
                    if case.ending is Ending.CALLER_LEAVES:
                        break
                    released.set()
    reached_provider = bool(gateway.provider.seen)
    if case.ending is Ending.CALLER_LEAVES:
        # During another call, LiteLLM notices that the caller has left. Only then may the provider break off.
        gateway.call("").raise_for_status()
    released.set()
    return response.status_code, reached_provider


def logged_teams(gateway: Gateway) -> list[str]:
    lines = gateway.log.read_text().split("\n")[:-1]
    return [json.loads(it.partition(FREE)[2])["team"] for it in lines if FREE in it]


def billed(gateway: Gateway, team: str) -> list[tuple[str, str]]:
    def share(tokens: str, cost: str = "0") -> str:
        if Decimal(cost) > 0 and PART_TOKENS_MIN <= int(tokens) <= WHOLE_TOKENS:
            return "whole" if int(tokens) == WHOLE_TOKENS else "part"
        return f"{tokens} tokens for {cost}"

    return [(it["dimensions"]["model"], share(**it["values"])) for it in gateway.billed(team, 0)]


def test_each_call_is_billed_refused_or_logged(gateway: Gateway) -> None:
    # A period of 5 gives each route, model and ending teams with and without a budget.
    kinds = itertools.cycle(["budgeted", "unlimited", "budgeted", "unlimited", "budgeted"])
    teams = {new_team(kind): case for case, kind in zip(cases(), kinds)}
    replies = {team: send(gateway, team, case) for team, case in teams.items()}
    assert gateway.call("zero").status_code == 402

    # Calls are forgotten in order, and the spool delivers in order. So these two calls mark the end of all others.
    uncounted, last = new_team("budgeted"), new_team("unlimited")
    gateway.call(uncounted, "UNCOUNTED").raise_for_status()
    until(lambda: uncounted in logged_teams(gateway))
    gateway.call(last).raise_for_status()
    gateway.billed(last, 1)

    logged = logged_teams(gateway)
    assert (logged.count(uncounted), billed(gateway, uncounted)) == (1, [])
    assert "zero" not in logged
    outcomes = {team: Outcome(*replies[team], billed(gateway, team), team in logged) for team in teams}
    wrong = [f"{team}, {case}: {outcomes[team]}" for team, case in teams.items() if outcomes[team] != expected(case)]
    assert not wrong, "\n".join(wrong)
