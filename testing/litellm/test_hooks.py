"""The callback's settings, and the orders of hooks that a running proxy produces only by chance."""

import asyncio
import importlib
import importlib.metadata
import itertools
import json
import pkgutil
import runpy
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

import pytest
from gateway import OFFLINE
from harness import ROOT, WAIT_MAX_S, Proxy, Service, spool_variables
from provider import Json

REPORT = {"model_group": "small", "call_type": "acompletion", "total_tokens": 30, "response_cost": 0.3}


@pytest.fixture
def service() -> Iterator[Service]:
    with tempfile.TemporaryDirectory() as directory:
        service = Service(directory)
        try:
            service.start()
            yield service
        finally:
            service.kill()


@pytest.fixture
def example(service: Service, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ModuleType]:
    with Proxy(service) as proxy:
        settings = {"HEADCOUNT_URL": proxy.url, "HEADCOUNT_SPOOL": str(tmp_path), "HEADCOUNT_BUDGETS": '{"*": 9000}'}
        for setting in {**OFFLINE, **settings, **spool_variables(tmp_path), "no_proxy": "127.0.0.1"}.items():
            monkeypatch.setenv(*setting)
        for directory in "examples/litellm", "clients/python/src":
            monkeypatch.syspath_prepend(ROOT / directory)
        yield importlib.import_module("headcount_callback")


async def begin(billing: Any, team: str) -> Json:
    data = {"model": "small", "metadata": {"user_api_key_team_id": team}}
    await billing.async_pre_call_hook(SimpleNamespace(team_id=team), None, data, "acompletion")
    return data


async def succeed(billing: Any, data: Json) -> None:
    event = {"litellm_params": data, "standard_logging_object": {**REPORT, "metadata": data["metadata"]}}
    await billing.async_log_success_event(event, None, None, None)


async def fail(billing: Any, data: Json) -> None:
    key = SimpleNamespace(team_id=data["metadata"]["user_api_key_team_id"])
    await billing.async_post_call_failure_hook(request_data=data, user_api_key_dict=key)


def part(example: ModuleType) -> Json:
    return {"combined_usage_object": example.litellm.Usage(10, 2, 12), "response_cost": 0.1}


def total(service: Service, team: str, meter: str = "tokens") -> str:
    return service.http.get(f"/items/{team}/meters/{meter}?from=2025-01-01").json()["total"]


def reserved(service: Service, team: str) -> str:
    params = {"from": "2025-01-01", "where": "headcount_reserved:true"}
    return service.http.get(f"/items/{team}/meters/tokens", params=params).json()["total"]


def test_a_call_is_billed_once_in_every_order_of_hooks(example: ModuleType, service: Service) -> None:
    async def break_off(billing: Any, data: Json) -> None:
        await fail(billing, {**data, **part(example)})

    async def run() -> None:
        billing = example.install()
        all_hooks = [succeed, fail, break_off, break_off]
        orders = [*itertools.permutations(all_hooks), *itertools.permutations(all_hooks[1:])]
        teams = {f"team-{number}": hooks for number, hooks in enumerate(orders)}
        for team, hooks in teams.items():
            data = await begin(billing, team)
            for hook in hooks:
                await hook(billing, data)
        await billing.drain()
        for team, hooks in teams.items():
            expected = ("30", "0.3") if succeed in hooks else ("12", "0.1")
            assert (total(service, team), total(service, team, "cost")) == expected, hooks

    asyncio.run(run())


def test_a_request_without_a_report_frees_its_estimate_and_a_late_report_counts(
    example: ModuleType, service: Service
) -> None:
    async def freed() -> None:
        while reserved(service, "acme") != "0":
            await asyncio.sleep(0.1)

    async def run() -> None:
        billing = example.install()
        await begin(billing, "running")
        data = await asyncio.create_task(begin(billing, "acme"))
        assert reserved(service, "acme") == "4096"
        await asyncio.wait_for(freed(), WAIT_MAX_S)
        assert reserved(service, "running") == "4096"
        await succeed(billing, data)
        await billing.drain()
        assert (total(service, "acme"), total(service, "running"), reserved(service, "running")) == ("30", "0", "0")

    asyncio.run(run())


def test_a_fallback_settles_its_reservation_under_the_model_that_answered(
    example: ModuleType, service: Service
) -> None:
    def listed() -> list[tuple[str, Json]]:
        return [(it["id"], it["dimensions"]) for it in service.http.get("/items/acme/readings").json()["readings"]]

    async def run() -> None:
        billing = example.install()
        data = await begin(billing, "acme")
        [(id, _)] = listed()
        data["metadata"][example.MODEL_KEY] = "large"
        await succeed(billing, data)
        await billing.drain()
        assert listed() == [(id, {"model": "large"})]

    asyncio.run(run())


def test_a_stream_that_breaks_after_its_call_is_forgotten_is_billed(
    example: ModuleType, service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(example, "REPORT_WAIT_S", 0)

    async def run() -> None:
        billing = example.install()
        data = await begin(billing, "acme")
        data["metadata"]["deployment_model_name"] = "small"
        await billing.drain()
        await fail(billing, {**data, **part(example)})
        await billing.drain()

    asyncio.run(run())
    assert total(service, "acme") == "12"


def test_a_reading_that_the_spool_refuses_can_be_posted_from_the_log(
    example: ModuleType, service: Service, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def run() -> None:
        with Proxy(service) as proxy:
            async with example.AsyncClient(proxy.url, spool=tmp_path / "full", spool_max_bytes=1) as client:
                billing = example.Billing(client, {}, WAIT_MAX_S, False)
                for data in [await begin(billing, "acme") for _ in range(3)]:
                    await succeed(billing, data)

    asyncio.run(run())
    logged = [json.loads(it.split("post this reading: ")[1]) for it in caplog.messages if "is not billed" in it]
    assert logged
    service.http.post("/readings", json=logged).raise_for_status()
    assert total(service, "acme") == "90"


def test_a_bad_setting_is_named(example: ModuleType) -> None:
    budgets = [("BUDGETS", it) for it in ["1000", "acme=5", '{"a": "5"}', '{"a": -1}', '{"a": true}']]
    others = {"URL": "", "SPOOL": "", "FAIL_OPEN": "yes", "DEADLINE_MS": "5s", "BUDGET_TZ": "Berlin"}
    for name, value in [*budgets, *others.items()]:
        with pytest.MonkeyPatch.context() as patch, pytest.raises(ValueError, match=f"HEADCOUNT_{name}|Berlin"):
            patch.setenv(f"HEADCOUNT_{name}", value)
            example.install()


@pytest.mark.parametrize("version", ["1.80.0", "1.108.23", "1.108.22.dev1"])
def test_an_untested_litellm_is_refused_before_its_import(version: str, monkeypatch: pytest.MonkeyPatch) -> None:
    tested = importlib.metadata.version("litellm")
    monkeypatch.setattr(importlib.metadata, "version", lambda _: version)
    monkeypatch.setitem(sys.modules, "litellm", None)
    with pytest.raises(RuntimeError, match=f"only with LiteLLM {tested}, but {version} is installed"):
        runpy.run_path(str(ROOT / "examples/litellm/headcount_callback.py"))


def test_each_listed_handler_exists(example: ModuleType) -> None:
    for name in example.TEAM_HANDLERS:
        assert pkgutil.resolve_name(f"litellm.proxy.{name}")


def test_a_model_without_a_price_is_logged_once(example: ModuleType, caplog: pytest.LogCaptureFixture) -> None:
    async def play() -> None:
        billing = example.install()
        for model, cost in ("small", 0.3), ("local", 0), ("local", None):
            data = await begin(billing, "acme")
            data["metadata"][example.MODEL_KEY] = model
            report = {**REPORT, "response_cost": cost, "metadata": data["metadata"]}
            event = {"litellm_params": data, "standard_logging_object": report}
            await billing.async_log_success_event(event, None, None, None)
        await billing.drain()

    asyncio.run(play())
    assert [it.args for it in caplog.records if "no price" in it.message] == [("local",)]
