"""Calls the Python client whose class the argument names, as harness.py describes."""

from __future__ import annotations

import asyncio
import inspect
import json
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from typing import Any

import headcount


async def add_reading(client: Any, given: dict[str, Any]) -> Any:
    time = given["time"] and datetime.fromtimestamp(0, timezone.utc) + timedelta(milliseconds=given["time"])
    try:
        added = client.add_reading(**{**given, "time": time, "revision": int(given.get("revision", 0))})
        return added and await added
    except (TypeError, ValueError) as error:
        return {"invalid": str(error)}


async def fill_readings(client: Any, tenant: str, count: int) -> None:
    now, cost = datetime.now(timezone.utc), Decimal("0.0125")
    for n in range(count):
        dimensions = {"model": "small", "region": "eu-west", "user": f"user-{n % 1000}"}
        if added := client.add_reading(tenant, f"request-{n}", {"tokens": n, "cost": cost}, now, dimensions):
            await added


async def spend(client: Any, given: dict[str, Any], deadline: float | None = None) -> Any:
    time = datetime.fromtimestamp(given["time"] / 1000, timezone.utc) if "time" in given else None
    try:
        limits = [headcount.Limit(**keywords(it)) for it in given["limits"]]
        result = client.spend(**{**given, "time": time, "limits": limits}, deadline=deadline)
        return await result if inspect.isawaitable(result) else result
    except headcount.SpendError as error:
        return {**vars(error), "message": str(error)}
    except (TypeError, ValueError) as error:
        return {"invalid": str(error)}


async def reserve(client: Any, tenant: str, given: dict[str, Any]) -> str:
    limits = [headcount.Limit(**keywords(it)) for it in given["limits"]]
    options = {name: given.get(name) for name in ("dimensions", "deadline")}
    options.update({name: given[name] for name in ("fail_open", "id", "release_after") if name in given})
    block = client.reserve(tenant, given["estimate"], limits=limits, **options)
    try:
        async with AsyncExitStack() as stack:
            is_async = isinstance(client, headcount.AsyncClient)
            call = await stack.enter_async_context(block) if is_async else stack.enter_context(block)
            call.set(given["used"])
    except (headcount.LimitExceeded, headcount.SpendError) as error:
        return type(error).__name__
    return "served"


async def why(client: Any, method: str, *args: Any) -> str | None:
    try:
        await run(client, method, args)
    except headcount.RequestError as error:
        return str(error)
    return None


def keywords(given: dict[str, Any]) -> dict[str, Any]:
    return {{"from": "start", "to": "end"}.get(name, name): it for name, it in given.items()}


def meter(given: dict[str, Any]) -> dict[str, Any]:
    return {"page_size": 2, **keywords(given)}


def steps(start: str, end: str, step: str, tz: str) -> dict[str, str]:
    return {"start": start, "end": end, "step": step, "tz": tz}


def plain(it: object) -> object:
    if isinstance(it, headcount.LimitState):
        # As the service has it.
        return {name: value for name, value in vars(it).items() if name != "skipped" or value}
    return f"{it:f}" if isinstance(it, Decimal) else getattr(it, "__dict__", str(it))


async def run(client, method, args):
    if method == "fill":
        for n in range(args[1]):
            if added := client.add(args[0], f"user-{n}"):
                await added
        return None
    if method == "fill_readings":
        return await fill_readings(client, *args)
    adapters = {
        "add": lambda tenant, id, at=None: client.add(tenant, id, at and datetime.fromtimestamp(at, timezone.utc)),
        "close": getattr(client, "aclose", None),
        "state": client.lookup,
        "usage": lambda tenant, start, end, step, tz: client.usage(tenant, start, end, step=step, tz=tz),
        "rolling": lambda tenant, *given: client.usage(tenant, **steps(*given[:4]), window=given[4]),
        "rolling_by_tenant": lambda prefix, *given: client.usage_by_tenant(
            **steps(*given[:4]), window=given[4], prefix=prefix, page_size=2
        ),
        "cohorts": lambda tenant, *given: client.cohorts(tenant, **steps(*given)),
        "tenants": lambda prefix: client.tenants(prefix, page_size=2),
        "usage_by_tenant": lambda prefix, start: client.usage_by_tenant(start, prefix=prefix, page_size=2),
        "add_reading": lambda given: add_reading(client, given),
        "spend": lambda *given: spend(client, *given),
        "reserve": lambda *given: reserve(client, *given),
        "readings": lambda tenant, given: client.readings(tenant, **meter(given)),
        "meter": lambda tenant, given: client.meter(tenant, **meter(given)),
        "meter_by_tenant": lambda prefix, given: client.meter_by_tenant(prefix=prefix, **meter(given)),
        "meter_total": lambda prefix, given: client.meter_total(prefix=prefix, **keywords(given)),
        "why": lambda *call: why(client, *call),
    }
    result = (adapters.get(method) or getattr(client, method))(*args)
    if isinstance(result, AsyncIterator):
        return [row async for row in result]
    if isinstance(result, Iterator):
        return list(result)
    result = await result if inspect.isawaitable(result) else result
    return bool(result) if method == "lookup" else result


async def main():
    for line in sys.stdin:
        method, *args = json.loads(line)
        try:
            if method == "open":
                client, result = getattr(headcount, sys.argv[1])(args[0], **args[1]), None
            else:
                result = await run(client, method, args)
        except headcount.KeptError as error:
            result = {"kept": sorted(f.item.id for f in error.failures)}
        except headcount.ConflictError as error:
            result = {"conflicts": [[it.reading.id, it.code] for it in error.conflicts]}
        except headcount.SpoolError as error:
            result = {"spool": str(error)}
        except headcount.DeliveryError as error:
            rows = [[f.item.id, f.error.retryable, *([f.reading.values] if f.reading else [])] for f in error.failures]
            result = {"undelivered": rows}
        except headcount.InexactError as error:
            result = {"inexact": error.answer}
        except headcount.RequestError as error:
            result = {"status": error.status}
        print(json.dumps(result, default=plain), flush=True)


asyncio.run(main())
