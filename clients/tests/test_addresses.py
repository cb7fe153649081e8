"""A name with several addresses, of which some drop packets, or accept and hang.

Invariant: the name exists only in the resolver of the client's process, and all its addresses are on loopback.
"""

import contextlib
import json
import os
import socket
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from harness import NODE, PYTHON, run

NAME = "headcount.test"
LIVE, SILENT, REFUSING, HANGING = "127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4"
# Long enough that a busy machine does not look like a client that waits for it.
TIMEOUT_S = 8

IN_PYTHON = """
import asyncio, inspect, json, socket, ssl, sys, time
import headcount
kind, url, addresses, cert, timeout = json.loads(sys.argv[1])
resolve = socket.getaddrinfo
socket.getaddrinfo = lambda host, *rest, **named: [
    found for it in (addresses if "test" in str(host) else [host]) for found in resolve(it, *rest, **named)
]
async def main():
    tls = ssl.create_default_context(cafile=cert)
    client, start = getattr(headcount, kind)(url, timeout=timeout, retry_for=0, ssl_context=tls), time.monotonic()
    try:
        count = client.count("a")
        count = await count if inspect.isawaitable(count) else count
    except headcount.RequestError as error:
        count = str(error)
    print(json.dumps([count, time.monotonic() - start]))
asyncio.run(main())
"""
IN_NODE = """
import dns from "node:dns";
import { Client } from "headcount";
const [, url, addresses, , timeout] = JSON.parse(process.argv[1]);
const found = addresses.map((address) => ({ address, family: 4 }));
dns.lookup = (_, { all }, done) => setImmediate(done, null, ...(all ? [found] : [addresses[0], 4]));
const [client, start] = [new Client(url, { timeoutMs: timeout * 1000, retryForMs: 0 }), performance.now()];
const count = await client.count("a").catch((error) => error.message);
console.log(JSON.stringify([count, (performance.now() - start) / 1000]));
process.exit();
"""
# Records in `hosts` where each request of an `Agent` goes.
WITH_DISPATCHER = f"""
let addresses = {[HANGING, LIVE]}, onRequest;
(await import("node:dns")).default.lookup = (_, {{ all }}, done) => setImmediate(
    done, null, ...(all ? [addresses.map((address) => ({{ address, family: 4 }}))] : [addresses[0], 4]));
new Headers();
const key = Symbol.for("undici.globalDispatcher.2");
const Agent = globalThis[key].constructor, {{ dispatch }} = Agent.prototype, hosts = [];
Agent.prototype.dispatch = function (request, handler) {{
    hosts.push(new URL(request.origin).hostname);
    onRequest?.();
    return dispatch.call(this, request, handler);
}};
// On a busy machine, a deadline can pass before the request begins.
async function missDeadline(client) {{
    for (const before = hosts.length; hosts.length === before; ) {{
        await assert.rejects(client.count("a", {{ deadlineMs: 200 }}), {{ name: "DeadlineError" }});
    }}
}}
"""


class Count(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.seen.append(self.headers)
        body = json.dumps({"tenant": "a", "count": 7, "exact": True}).encode()
        self.send_response_only(200)
        self.send_header("Connection", "close")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_CONNECT(self):
        """Is the proxy and the far end of its tunnel in one."""
        self.send_response_only(200)
        self.end_headers()
        with self.server.tls.wrap_socket(self.connection, server_side=True) as tunnel:
            Count(tunnel, self.client_address, self.server)


@pytest.fixture(scope="module")
def cert(tmp_path_factory):
    path = tmp_path_factory.mktemp("tls") / "cert.pem"
    subject = ["-subj", f"/CN={NAME}", "-addext", f"subjectAltName=DNS:{NAME}"]
    run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", *subject, "-keyout", path, "-out", path)
    return path


@pytest.fixture
def server(cert):
    """Listens at LIVE. At SILENT the same port has a full backlog, which drops further connections.

    At HANGING only the kernel accepts.
    """
    with ThreadingHTTPServer((LIVE, 0), Count) as server, contextlib.ExitStack() as stack:
        server.seen = []
        server.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.tls.load_cert_chain(cert)
        stack.enter_context(socket.create_server((SILENT, server.server_port), backlog=0))
        stack.enter_context(socket.create_connection((SILENT, server.server_port)))
        stack.enter_context(socket.create_server((HANGING, server.server_port)))
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


def use_tls(server):
    get_plain = server.get_request
    server.get_request = lambda: (server.tls.wrap_socket(get_plain()[0], server_side=True), None)


@pytest.fixture
def count(app, cert):
    """Returns the count or the error's message, and the seconds that it took."""

    def count(kind, url, addresses, timeout=TIMEOUT_S, **proxies):
        command = [NODE, "--input-type=module", "-e", IN_NODE] if kind == "typescript" else [PYTHON, "-c", IN_PYTHON]
        env = {name: it for name, it in os.environ.items() if not name.lower().endswith("_proxy")}
        env = {**env, **proxies, "NODE_EXTRA_CA_CERTS": str(cert)}
        given = json.dumps([kind, url, addresses, str(cert), timeout])
        return json.loads(run(*command, given, cwd=app, env=env).stdout)

    return count


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("kind", ["Client", "AsyncClient", "typescript"])
def test_a_silent_address_costs_a_short_delay(count, server, kind, scheme):
    if scheme == "https":
        use_tls(server)
    counted, seconds = count(kind, f"{scheme}://{NAME}:{server.server_port}", [SILENT, REFUSING, LIVE])
    assert counted == 7 and seconds < TIMEOUT_S


@pytest.mark.parametrize(("kind", "scheme"), [("Client", "https"), ("AsyncClient", "http"), ("typescript", "https")])
def test_an_address_that_accepts_and_hangs_costs_a_timeout(count, server, kind, scheme):
    if scheme == "https":
        use_tls(server)
    assert count(kind, f"{scheme}://{NAME}:{server.server_port}", [HANGING, LIVE], timeout=0.75)[0] == 7


def test_a_deadline_that_passes_sends_later_reads_to_the_next_address(python, node, server):
    url = f"http://{NAME}:{server.server_port}"
    python(f"""
        import asyncio, os, socket, unittest
        resolve, raises = socket.getaddrinfo, unittest.TestCase().assertRaises
        socket.getaddrinfo = lambda host, *rest, **named: [
            found for it in ({[HANGING, LIVE]} if "test" in host else [host]) for found in resolve(it, *rest, **named)
        ]
        os.environ["no_proxy"] = "*"
        client, aclient = Client("{url}"), AsyncClient("{url}")
        raises(DeadlineError, client.count, "a", deadline=0.3)
        assert client.count("a", deadline=10) == 7
        async def main():
            await AsyncClient(url).count("a")
            with raises(DeadlineError):
                await aclient.count("a", deadline=0.3)
            assert await aclient.count("a", deadline=10) == 7
        asyncio.run(main())
    """)
    node(f"""{WITH_DISPATCHER}
        const named = new Client("{url}");
        await missDeadline(named);
        assert.equal(await named.count("a", {{ deadlineMs: 10_000 }}), 7);
    """)


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("kind", ["Client", "AsyncClient"])
def test_so_does_that_of_a_proxy(count, server, kind, scheme):
    proxy = f"http://proxy.test:{server.server_port}"
    counted, seconds = count(kind, f"{scheme}://{NAME}:1", [SILENT, LIVE], all_proxy=proxy)
    assert counted == 7 and seconds < TIMEOUT_S


@pytest.mark.parametrize("kind", ["Client", "AsyncClient", "typescript"])
def test_a_single_address_has_the_whole_timeout(count, server, kind):
    message, seconds = count(kind, f"http://{NAME}:{server.server_port}", [SILENT], timeout=1.2)
    assert "no response" in message and seconds > 1.1


def test_slow_addresses_get_longer_turns_within_one_timeout(python):
    python("""
        import httpcore, socket, time
        from headcount._addresses import Addresses, Backend
        from headcount._streams import Attempt, current

        def connect(_, host, port, timeout, *rest):
            global now
            now += min(timeout, takes[host])
            if takes[host] > timeout:
                raise httpcore.ConnectTimeout("timed out")
            return host

        httpcore.SyncBackend.connect_tcp = connect
        socket.getaddrinfo = lambda *_, **__: [(0, 0, 0, "", (host, 1)) for host in takes]
        current.set(Attempt())
        time.monotonic = lambda: now
        for takes, expected in [({"a": 14}, ("a", 14)), ({"a": 1, "b": 99}, ("a", 2.5)), ({"a": 99, "b": 99}, 15)]:
            now = 0
            try:
                assert (Backend(Addresses()).connect_tcp("name", 1, 15).address, now) == expected, (takes, now)
            except httpcore.ConnectTimeout:
                assert now == expected, (takes, now)
    """)


def test_failover_keeps_the_name_and_the_settings_of_the_dispatcher(node, server, cert):
    use_tls(server)
    node(f"""{WITH_DISPATCHER}
        globalThis[key] = new Agent({{ connect: {{ ca: {cert.read_text()!r} }} }});
        const count = async (name) => {{
            const named = new Client(`https://${{name}}:{server.server_port}`, {{ key: "k", retryForMs: 0 }});
            await missDeadline(named);
            return named.count("a");
        }};
        assert.equal(await count("{NAME}"), 7);
        await assert.rejects(count("other.test"), (error) => error.cause.cause.code === "ERR_TLS_CERT_ALTNAME_INVALID");
        process.exit();
    """)
    assert [(seen["Host"], seen["Authorization"]) for seen in server.seen] == [
        (f"{NAME}:{server.server_port}", "Bearer k")
    ]


def test_failover_follows_the_connect_timeout_of_fetch(node, server, cert):
    use_tls(server)
    node(f"""{WITH_DISPATCHER}
        globalThis[key] = new Agent({{ connect: {{ timeout: 100 }} }});
        onRequest = () => (globalThis[key] = new Agent({{ connect: {{ ca: {cert.read_text()!r} }} }}));
        assert.equal(await new Client("https://{NAME}:{server.server_port}", {{ retryForMs: 0 }}).count("a"), 7);
    """)


def test_failover_outlasts_a_reset_and_follows_a_change_of_the_name(node, server):
    node(f"""{WITH_DISPATCHER}
        const named = new Client("http://{NAME}:{server.server_port}");
        await missDeadline(named);
        onRequest = () => {{ onRequest = undefined; throw new Error("reset"); }};
        await named.count("a");
        addresses = ["{LIVE}"];
        await named.count("a");
        const now = performance.now.bind(performance);
        Object.defineProperty(performance, "now", {{ value: () => now() + 3_600_000 }});
        await new Promise((resolve) => {{ onRequest = resolve; named.count("a"); }});
        assert.deepEqual(hosts, {[NAME, LIVE, LIVE, LIVE, NAME]});
        process.exit();
    """)


def test_a_dispatcher_for_a_proxy_always_gets_the_name(node, server):
    node(f"""{WITH_DISPATCHER}
        globalThis[key] = new (class ProxyAgent extends Agent {{}})();
        const named = new Client("http://{NAME}:{server.server_port}");
        await missDeadline(named);
        await missDeadline(named);
        assert.deepEqual([...new Set(hosts)], ["{NAME}"]);
        process.exit();
    """)
