"""The options `deadline` and `flush` of reads in Python and TypeScript.

Invariant: every read is tried, and each stall lasts far longer than a read may be late.
"""

import contextlib
import socket
import textwrap
import threading
import time

import pytest
from harness import answer

# How late a read may end on a busy machine.
LATE_MAX_S = 3
DRIP_S = 0.02

IN_PYTHON = f"""
import asyncio, inspect, os, socket, time
READS = {{
    "count": ["a"], "counts": [["a"]], "lookup": ["a", 1], "usage": ["a", "2025-05-01"], "tenants": [],
    "cohorts": ["a", "2025-05-01"], "usage_by_tenant": ["2025-05-01"], "lookup_reading": ["a", 1], "readings": ["a"],
    "meters": ["a"], "meter": ["a", "tokens", "2025-05-01"], "meter_by_tenant": ["tokens", "2025-05-01"],
    "meter_total": ["tokens", "2025-05-01"], "horizon": [],
}}
WRITES = {{
    "add", "add_reading", "flush", "close", "aclose", "void", "void_readings", "erase", "reopen", "spend", "reserve",
}}
async def done(result):
    if inspect.isasyncgen(result):
        return [row async for row in result]
    return list(result) if inspect.isgenerator(result) else await result if inspect.isawaitable(result) else result
async def read(client, name, **options):
    return await done(getattr(client, name)(*READS[name], **options))
async def fails(kind, work):
    try:
        await work
    except kind:
        return
    raise AssertionError(f"no {{kind}}")
async def expires(client, name="count", deadline=0.03, **options):
    began = time.monotonic()
    await fails(DeadlineError, read(client, name, deadline=deadline, **options))
    assert time.monotonic() - began < {LATE_MAX_S}, name
async def both():
    for kind in (Client, AsyncClient):
        assert {{name for name in vars(kind) if name[0] != "_"}} - WRITES == set(READS)
        await main(kind)
    os._exit(0)
"""
IN_NODE = f"""
const from = "2025-05-01", url = process.env.URL;
const READS = {{
    count: ["a"], counts: [["a"]], lookup: ["a", 1], usage: ["a"], tenants: [], cohorts: ["a"], usageByTenant: [],
    lookupReading: ["a", 1], readings: ["a"], meters: ["a"], meter: ["a", "tokens"], meterByTenant: ["tokens"],
    meterTotal: ["tokens"], horizon: [],
}};
const WRITES = [
    "constructor", "add", "addReading", "flush", "close", "void", "voidReadings", "erase", "reopen", "spend", "reserve",
];
assert.deepEqual(Object.getOwnPropertyNames(Client.prototype).sort(), [...WRITES, ...Object.keys(READS)].sort());
async function read(client, name, options) {{
    const result = await client[name](...READS[name], {{ from, ...options }});
    if (!result?.[Symbol.asyncIterator]) return result;
    for await (const row of result);
}}
async function expires(client, name = "count", options = {{}}) {{
    const began = performance.now();
    await assert.rejects(read(client, name, {{ deadlineMs: 30, ...options }}), {{ name: "DeadlineError" }});
    assert.ok(performance.now() - began < {LATE_MAX_S * 1000}, name);
}}
"""


@pytest.fixture
def in_python(python):
    """Runs the body of `async def main(kind)` with both clients."""

    def run(body):
        body = textwrap.indent(textwrap.dedent(body), "    ")
        python(f"{IN_PYTHON}async def main(kind):{body}\nasyncio.run(both())")

    return run


@pytest.fixture
def in_node(node, proxy, monkeypatch):
    monkeypatch.setenv("URL", proxy.url)
    return lambda code: node(f"{IN_NODE}{code}; process.exit();")


@pytest.fixture
def frozen():
    """Only the kernel accepts."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"


@pytest.fixture
def dripping():
    """Sends a body byte by byte, so that no single wait is long."""

    def drip(connection):
        with connection, contextlib.suppress(OSError):
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n")
            for _ in range(1000):
                time.sleep(DRIP_S)
                connection.sendall(b" ")

    def serve():
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=drip, args=[listener.accept()[0]], daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        listener.shutdown(socket.SHUT_RDWR)


def test_python_ends_every_read_at_its_deadline(in_python, frozen, dripping, tmp_path):
    in_python(f"""
        client = kind("{frozen}")
        for name in READS:
            await expires(client, name)
        await expires(client, deadline=0)
        for options in ({{}}, {{"spool": "{tmp_path}"}}):
            client = kind("{frozen}", **options)
            await done(client.add("a", 1))
            await expires(client)
            assert not client._sender._flushes
        await expires(kind("{frozen}".replace("http", "https")))
        await expires(kind("{dripping}"), deadline=0.2)
        client = kind(["{frozen}", url])
        await expires(client)
        assert await read(client, "count", deadline=10) == 0
        resolve, socket.getaddrinfo = socket.getaddrinfo, lambda *_, **__: time.sleep(3600)
        await expires(kind("http://localhost:1"))
        socket.getaddrinfo = resolve
    """)


def test_typescript_ends_every_read_at_its_deadline(in_node, frozen, dripping, tmp_path):
    in_node(f"""
        for (const name in READS) await expires(new Client("{frozen}"), name);
        await expires(client, "count", {{ deadlineMs: 0 }});
        for (const options of [{{}}, {{ spool: "{tmp_path}" }}]) {{
            const busy = new Client("{frozen}", options);
            await busy.add("a", 1);
            for (const name of ["count", "counts"]) await expires(busy, name);
        }}
        await expires(new Client("{dripping}"), "count", {{ deadlineMs: 200 }});
        await expires(new Client(url, {{ fetch: () => new Promise(() => {{}}) }}));
        const two = new Client(["{frozen}", url]);
        await expires(two);
        assert.equal(await two.count("a", {{ deadlineMs: 10_000 }}), 0);
    """)


def test_retries_and_pages_share_one_deadline(in_python, in_node, proxy):
    def endless(forward):
        if proxy.seen[-1].path != "/tenants":
            return answer(503, headers={"Retry-After": "10"})(forward)
        return answer(200, json={"tenants": [], "exact": True, "next_cursor": str(len(proxy.seen))})(forward)

    proxy.faults = [endless] * 10_000
    in_python("""
        for name in ("tenants", "count"):
            await expires(kind(url), name, 0.2)
    """)
    in_node('for (const name of ["tenants", "count"]) await expires(new Client(url), name, { deadlineMs: 200 })')


def test_a_read_without_a_flush_or_out_of_time_leaves_items_and_failures(in_python, in_node):
    in_python("""
        client = kind(url, max_age=3600, batch_size=2)
        await done(client.add("a", ""))
        await done(client.add("a", 1))
        await done(client.erase("other"))
        await done(client.add(kind.__name__, 1))
        for name in READS:
            await read(client, name, flush=False, deadline=60)
        assert [await done(client.count(it, flush=False)) for it in ("a", kind.__name__)] == [1, 0]
        await expires(client, deadline=0)
        await fails(DeliveryError, read(client, "count"))
        assert await done(client.count(kind.__name__)) == 1
    """)
    in_node("""
        const slow = new Client(url, { maxAgeMs: 3_600_000 });
        await slow.add("a", "");
        await slow.erase("other");
        await slow.add("node", 1);
        for (const name in READS) await read(slow, name, { flush: false, deadlineMs: 60_000 });
        assert.equal(await slow.count("node", { flush: false }), 0);
        await expires(slow, "count", { deadlineMs: 0 });
        await assert.rejects(slow.count("a"), { name: "DeliveryError" });
        assert.equal(await slow.count("node"), 1);
    """)
