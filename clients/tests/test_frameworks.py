"""The TypeScript client among imitations of Next.js and Cloudflare Workers. clients/runtimes tests the real ones."""

from collections.abc import Callable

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
