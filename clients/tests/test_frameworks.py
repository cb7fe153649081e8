"""The TypeScript client among imitations of Next.js and Cloudflare Workers. clients/runtimes tests the real ones."""

from collections.abc import Callable
from pathlib import Path

import pytest
from harness import NODE, Proxy, run

Script = Callable[[str], object]


def test_no_request_is_cached(node: Script) -> None:
    node("""
        const real = fetch, modes = [];
        globalThis.fetch = (url, init) => (modes.push(init.cache), real(url, init));
        await client.add("a", 1);
        assert.equal(await client.count("a"), 1);
        assert.deepEqual(modes, ["no-store", "no-store"]);
    """)


def test_a_runtime_may_reject_the_cache_option(node: Script) -> None:
    node("""
        const real = fetch;
        globalThis.Request = function (_, init) { assert.ok(!("cache" in init)); };
        globalThis.fetch = (url, init) => (new Request(url, init), real(url, init));
        assert.equal(await client.count("a"), 0);
    """)


def test_the_signal_that_ends_prerendering_is_not_retried(node: Script) -> None:
    node("""
        const real = fetch, signal = Object.assign(new Error(), { digest: "DYNAMIC_SERVER_USAGE" });
        globalThis.fetch = () => (globalThis.fetch = real, Promise.reject(signal));
        await assert.rejects(client.count("a"), (error) => error === signal);
    """)


def test_process_on_may_throw(node: Script) -> None:
    node("""
        process.on = () => { throw new Error("not in this runtime"); };
        await client.add("a", 1);
        assert.equal(await client.count("a"), 1);
    """)


@pytest.mark.parametrize("is_only_late", [False, True])
def test_typescript_in_a_worker_replaces_a_lost_round(app: Path, proxy: Proxy, is_only_late: bool) -> None:
    code = f"""
        globalThis.WebSocketPair = class {{}};
        const {{ Client }} = await import("headcount");
        const client = new Client("{proxy.url}"), real = {{ fetch, setTimeout, setInterval }};
        // The timers of the first request never fire, and its post gets no response.
        const respond = await new Promise((posted) => {{
            Object.assign(globalThis, {{ fetch: () => new Promise(posted), setTimeout() {{}}, setInterval() {{}} }});
            client.add("a", 1);
            client.flush();
        }});
        Object.assign(globalThis, real);
        globalThis.fetch = (...request) => {{
            if ({int(is_only_late)}) respond(new Response("", {{ status: 400 }}));
            return real.fetch(...request);
        }};
        await client.add("a", 2);
        await client.flush();
    """
    run(NODE, "--input-type=module", "-e", code, cwd=app)
    assert proxy.service.count("a") == 2
