"""Calls the Python client whose class the argument names, as harness.py describes."""

import asyncio
import inspect
import json
import sys
from collections.abc import AsyncIterator, Iterator
from datetime import datetime, timezone

import headcount


async def run(client, method, args):
    if method == "fill":
        for n in range(args[1]):
            if added := client.add(args[0], f"user-{n}"):
                await added
        return None
    adapters = {
        "add": lambda tenant, id, at=None: client.add(tenant, id, at and datetime.fromtimestamp(at, timezone.utc)),
        "close": getattr(client, "aclose", None),
        "state": client.lookup,
        "usage": lambda tenant, start, end, step, tz: client.usage(tenant, start, end, step=step, tz=tz),
        "tenants": lambda prefix: client.tenants(prefix, page_size=2),
        "usage_by_tenant": lambda prefix, start: client.usage_by_tenant(start, prefix=prefix, page_size=2),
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
        except headcount.SpoolError as error:
            result = {"spool": str(error)}
        except headcount.DeliveryError as error:
            result = {"undelivered": [[f.item.id, f.error.retryable] for f in error.failures]}
        except headcount.InexactError as error:
            result = {"inexact": error.answer}
        except headcount.RequestError as error:
            result = {"status": error.status}
        print(json.dumps(result, default=lambda it: getattr(it, "__dict__", str(it))), flush=True)


asyncio.run(main())
