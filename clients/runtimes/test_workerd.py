"""The requests of a Cloudflare Worker share one client.

Invariant: the Worker can reach only the test's proxy.
"""

import socket
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest
from harness import WAIT_MAX_S, Proxy, run, until
from installed import MODULES

pytest_plugins = ["conftest"]

REQUESTS, AT_ONCE = 42, 6
WORKER = """
import { Client } from "headcount";
const client = new Client("http://headcount.test");
let isReleased = false;
const actions = {
  background: (context) => context.waitUntil(client.flush()),
  flush: () => client.flush(),
  lookup: async (_, id) => (await client.lookup("a", id)).counted,
  async abandon() {
    client.flush();
    while (!isReleased) await new Promise((resolve) => setTimeout(resolve, 10));
  },
  release: () => (isReleased = true),
};
export default {
  async fetch(request, _, context) {
    const [, action, id] = new URL(request.url).pathname.split("/");
    await client.add("a", id);
    return new Response(String((await actions[action](context, id)) ?? true));
  },
};
"""
CONFIG = """
using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (sockets = [(name = "in", http = (), service = "app")], services = [
  (name = "out", external = (address = "127.0.0.1:{port}", http = ())),
  (name = "app", worker = (modules = [(name = "app", esModule = embed "app.js")], globalOutbound = "out", {settings})),
]);
"""
SETTINGS = {
    # Rejects `cache: "no-store"`, and continues a promise within the request that settles it.
    "old": 'compatibilityDate = "2023-05-18"',
    "new": 'compatibilityDate = "2026-06-01"',
    "nodejs_compat": 'compatibilityDate = "2026-06-01", compatibilityFlags = ["nodejs_compat"]',
}


@pytest.fixture(params=SETTINGS)
def worker(request: pytest.FixtureRequest, app: Path, proxy: Proxy, tmp_path: Path) -> Iterator[httpx.Client]:
    flags = ["--bundle", "--format=esm", "--conditions=workerd,worker,browser", f"--outfile={tmp_path}/app.js"]
    run(next(MODULES.glob("@esbuild/*/bin/esbuild")), *flags, input=WORKER, cwd=app)
    config = tmp_path / "config.capnp"
    config.write_text(CONFIG.format(port=proxy.server_port, settings=SETTINGS[request.param]))
    workerd = next(MODULES.glob("@cloudflare/workerd-*/bin/workerd"))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        fd, url = listener.fileno(), f"http://127.0.0.1:{listener.getsockname()[1]}"
        process = subprocess.Popen([workerd, "serve", config, f"--socket-fd=in={fd}"], pass_fds=[fd])
    with process, httpx.Client(base_url=url, timeout=WAIT_MAX_S, trust_env=False) as http:
        yield http
        process.kill()


@pytest.mark.parametrize("action", ["background", "flush", "lookup"])
def test_concurrent_requests_deliver_every_item(worker: httpx.Client, proxy: Proxy, action: str) -> None:
    with ThreadPoolExecutor(AT_ONCE) as pool:
        assert set(pool.map(lambda id: worker.get(f"/{action}/{id}").text, range(REQUESTS))) == {"true"}
    if action == "background":
        until(lambda: proxy.service.count("a") == REQUESTS)
    assert proxy.service.count("a") == REQUESTS


def test_a_post_that_ends_with_its_request_is_repeated(worker: httpx.Client, proxy: Proxy) -> None:
    has_ended = threading.Event()

    def drop(_: object) -> None:
        worker.get("/release/2")
        has_ended.wait(WAIT_MAX_S)

    proxy.faults = [drop]
    try:
        assert worker.get("/abandon/1").text == worker.get("/flush/3").text == "true"
    finally:
        has_ended.set()
    assert proxy.service.count("a") == 3
