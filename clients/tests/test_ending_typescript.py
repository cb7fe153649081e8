"""How the TypeScript client gets its items out of a process that ends, with real signals.

Invariant: a test checks how the process has ended, and what counts once the next client has run.
"""

import contextlib
import hashlib
import json
import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest
from harness import NODE, PYTHON, TARGET, WAIT_MAX_S, Proxy, answer, problem, run, until

MANY = 10_000
DOWN = [answer(503)] * MANY
KILLED = -signal.SIGTERM
SIGNAL_EXIT = TARGET / "tools/web/node_modules/signal-exit"
# No timer of the client fires, so only the ending can deliver.
PRELUDE = """
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { Client } from "headcount";
const url = process.env.URL, require = createRequire(import.meta.url);
const start = (more) => new Client(url, { maxAgeMs: 3.6e6, timeoutMs: 3.6e6, retryForMs: 3.6e6, ...more });
const fill = async (client, from = 0) => { for (let id = from; id < from + 3; id++) await client.add("a", id); };
const stay = () => setInterval(() => {}, 1000), raise = (name = "SIGTERM") => process.kill(process.pid, name);
const until = async (holds) => { while (!holds()) await new Promise((resolve) => setTimeout(resolve, 5)); };
"""


class Host:
    """Runs programs that share a home and a temporary folder."""

    def __init__(self, folder: Path, proxy: Proxy, stack: contextlib.ExitStack) -> None:
        self.folder, self.proxy, self.stack = folder, proxy, stack
        self.env = {**os.environ, "URL": proxy.url, "XDG_STATE_HOME": f"{folder}/state", "TMPDIR": f"{folder}/tmp"}
        self.name = hashlib.sha256(f"{proxy.url}\n".encode()).hexdigest()[:32]
        self.spool = folder / "state/headcount" / self.name
        self.started = 0

    def start(self, code: str, *wrapper: str) -> subprocess.Popen[str]:
        self.started += 1
        file = self.folder / f"program-{self.started}.mjs"
        file.write_text(PRELUDE + code)
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        process = subprocess.Popen([*wrapper, NODE, file], cwd=self.folder, env=self.env, text=True, **pipes)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def run(self, code: str, status: int = 0) -> str:
        process = self.start(code)
        output = "".join(process.communicate(timeout=WAIT_MAX_S))
        assert process.returncode == status, output
        return output

    def count_after_restart(self) -> int:
        self.proxy.faults = []
        self.run("await start().close();")
        assert not self.records()
        return self.proxy.service.count("a")

    def records(self) -> list[str]:
        files = [file for root in ("state", "tmp") for file in (self.folder / root).rglob("*") if file.is_file()]
        return [line for file in files if file.name != "spool.json" for line in file.read_text().splitlines() if line]


@pytest.fixture
def host(app: Path, proxy: Proxy, tmp_path: Path) -> Iterator[Host]:
    (tmp_path / "node_modules").symlink_to(app / "node_modules")
    (tmp_path / "tmp").mkdir()
    with contextlib.ExitStack() as stack:
        yield Host(tmp_path, proxy, stack)


@pytest.fixture
def hang() -> Iterator[Callable[[object], None]]:
    has_ended = threading.Event()
    yield lambda forward: has_ended.wait(2 * WAIT_MAX_S) and None
    has_ended.set()


@pytest.mark.parametrize(("name", "options"), [("SIGTERM", ""), ("SIGINT", ""), ("SIGTERM", '{ spool: "own" }')])
def test_typescript_delivers_before_a_signal_kills(host: Host, name: str, options: str) -> None:
    host.proxy.faults = [answer(503)] * 2
    host.run(f'await fill(start({options})); stay(); raise("{name}");', -signal.Signals[name])
    assert host.proxy.service.count("a") == 3
    assert not host.spool.exists()


def test_typescript_spools_for_all_copies_of_the_package_if_the_service_hangs(host: Host, hang: Callable) -> None:
    host.proxy.faults = [lambda forward: forward()] + [hang] * MANY
    process = host.start("""
        const Other = require("./node_modules/headcount/dist/cjs/index.js").Client, client = start();
        assert.notEqual(Other, Client);
        const call = await client.reserve("a", { n: 9 }, { limits: [{ meter: "n", max: 9 }], deadlineMs: 3e5 });
        call.add({ n: 2 });
        await fill(client);
        await fill(new Other(url, { maxAgeMs: 3.6e6, timeoutMs: 3.6e6 }), 3);
        // Only the signal makes the other client post.
        const real = fetch;
        await client.count("a", { deadlineMs: 200 }).catch(() => {});
        let posts = 0;
        globalThis.fetch = (...request) => (posts++ === 0 && fill(start(), 6), real(...request));
        raise();
    """)
    assert process.wait(WAIT_MAX_S) == KILLED
    assert str(host.spool) in process.stderr.read()
    assert host.count_after_restart() == 9
    assert host.proxy.service.http.get("/items/a/meters/n?from=2025-01-01").json()["total"] == "2"


def test_typescript_is_killed_even_if_the_program_exits_during_the_grace(host: Host) -> None:
    host.run("await fill(start({ fetch: () => process.exit(0) })); stay(); raise();", KILLED)
    assert host.count_after_restart() == 3


def test_typescript_server_loses_nothing_at_sigterm(host: Host) -> None:
    process = host.start("""
        const client = new Client(url);
        const server = require("node:http").createServer(async (request, response) => {
          await client.add("a", request.url.slice(1));
          response.end();
        });
        server.listen(0, "127.0.0.1", () => console.log(server.address().port));
    """)
    url, served = f"http://127.0.0.1:{process.stdout.readline().strip()}", []

    def visit(visitor: int) -> None:
        with httpx.Client(timeout=WAIT_MAX_S, trust_env=False) as http, contextlib.suppress(httpx.TransportError):
            for n in range(MANY):
                http.get(f"{url}/{visitor}-{n}").raise_for_status()
                served.append(f"{visitor}-{n}")
                if (visitor, n) == (0, 20):
                    process.terminate()

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(visit, range(3)))
    assert process.wait(WAIT_MAX_S) == KILLED
    posted = {json.loads(line)["id"] for seen in host.proxy.seen for line in seen.body.splitlines()}
    assert posted >= set(served) and host.proxy.service.count("a") >= len(served), "a spool dies with its container"


@pytest.mark.parametrize("method", ["on", "once", "prependOnceListener"])
@pytest.mark.parametrize("is_first", [False, True])
def test_typescript_leaves_the_process_to_its_handler(host: Host, method: str, is_first: bool) -> None:
    steps = [f'process.{method}("SIGTERM", handler);', "await fill(client);"]
    host.run(
        f"""
        const client = start();
        async function handler() {{
          assert.deepEqual(process.listeners("SIGTERM"), {"[handler]" if method == "on" else "[]"});
          await fill(client, 3);
          assert.equal(await client.count("a"), 6);
          await client.close();
          process.exit(7);
        }}
        {"".join(steps if is_first else reversed(steps))}
        stay(); raise();
        """,
        7,
    )
    assert not host.records()
    assert sum(len(seen.body.splitlines()) for seen in host.proxy.seen) == 6, "no copy is posted"


@pytest.mark.parametrize("before", ["", "await client.flush();"])
def test_typescript_loses_nothing_whatever_a_handler_does(host: Host, before: str) -> None:
    handler = 'process.once("SIGTERM", () => { client.add("a", "late"); raise("SIGKILL"); });'
    host.run(f"const client = start(); await fill(client); {before} {handler} stay(); raise();", -signal.SIGKILL)
    assert host.count_after_restart() == 4


@pytest.mark.parametrize(
    "handler",
    [
        f'require("{SIGNAL_EXIT}")(() => {{ client.add("a", "late"); }});',
        """process.once("SIGTERM", async () => {
          await client.add("a", "late");
          if (process.listenerCount("SIGTERM") === 0) raise();
        });""",
    ],
    ids=["signal-exit", "once"],
)
def test_typescript_delivers_before_a_handler_raises_the_signal_again(host: Host, handler: str) -> None:
    host.run(f"const client = start(); await fill(client); {handler} stay(); raise();", KILLED)
    assert (host.proxy.service.count("a"), host.records()) == (4, [])


def test_typescript_leaves_a_mock_of_kill_to_a_test_of_the_handler(host: Host) -> None:
    host.run("""
        const client = start(), raised = [], mock = (process.kill = (_, name) => raised.push(name));
        await fill(client);
        process.once("SIGTERM", () => raise());
        await until(() => process.listeners("SIGTERM").length === 2);
        process.emit("SIGTERM");
        assert.deepEqual([process.kill, raised], [mock, ["SIGTERM"]]);
    """)
    assert host.count_after_restart() == 3


def test_typescript_holds_no_listener_when_it_is_idle(host: Host) -> None:
    host.run(
        """
        const client = start({ maxAgeMs: 0 }), listeners = () => process.listenerCount("SIGTERM");
        assert.equal(listeners(), 0);
        await fill(client);
        process.emit("SIGTERM");
        assert.equal(listeners(), 1);
        await until(() => listeners() === 0);
        await fill(client);
        await client.flush();
        process.on("SIGTERM", stay);
        await until(() => listeners() === 2);
        process.off("SIGTERM", stay);
        raise();
        for (;;);
        """,
        KILLED,
    )
    assert not host.spool.exists()


@pytest.mark.parametrize("is_idle", [False, True])
def test_typescript_goes_on_as_pid_1_and_survives_the_sigkill(host: Host, is_idle: bool) -> None:
    unshare = ["unshare", "--user", "--map-current-user", "--pid", "--kill-child"]
    if not shutil.which("unshare") or subprocess.run([*unshare, "true"]).returncode != 0:
        pytest.skip("this user may not create a PID namespace")
    code = f"""
        const client = start({{ retryForMs: 0 }});
        assert.equal(process.pid, 1);
        await fill(client);
        if ({int(is_idle)}) await client.flush();
        raise();
        await until(() => process.listenerCount("SIGTERM") === 0);
        console.log(await client.count("a"));
        await require("node:events").once(process.stdin, "data");
        await fill(client, 3);
        console.log("added");
        stay();
    """
    process = host.start(code, *unshare)
    assert process.stdout.readline() == "3\n"
    host.proxy.faults = list(DOWN)
    print(file=process.stdin, flush=True)
    assert process.stdout.readline() == "added\n"
    process.kill()
    process.communicate(timeout=WAIT_MAX_S)
    assert host.count_after_restart() == 6


def test_typescript_in_a_worker_thread_keeps_copies_and_still_delivers(host: Host) -> None:
    code = """
        const { isMainThread, parentPort, Worker } = require("node:worker_threads");
        if (isMainThread) new Worker(new URL(import.meta.url)).on("message", () => raise());
        else {
          const client = start();
          await fill(client);
          await client.add("a", "..");
          await assert.rejects(client.flush(), { name: "DeliveryError" });
          await fill(client, 3);
          parentPort.postMessage("added");
          for (;;);
        }
    """
    host.run(code, KILLED)
    assert (host.proxy.service.count("a"), len(host.records()), len(host.proxy.seen)) == (3, 3, 1)
    assert host.count_after_restart() == 6


def test_typescript_in_a_cluster_delivers_from_each_worker(host: Host) -> None:
    output = host.run("""
        const cluster = require("node:cluster");
        if (cluster.isPrimary) {
          for (const from of [0, 3]) {
            const worker = cluster.fork({ FROM: from });
            worker.on("message", () => worker.process.kill()).on("exit", (_, signal) => console.log(signal));
          }
        } else {
          await fill(start(), Number(process.env.FROM));
          process.send("added");
        }
    """)
    assert (output.split(), host.proxy.service.count("a")) == (["SIGTERM"] * 2, 6)


@pytest.mark.parametrize(
    ("ending", "status"),
    [
        ("", 0),
        ("process.exit(3);", 3),
        ("setImmediate(() => null.crash);", 1),
        ("Promise.reject(new Error());", 1),
        ('await assert.rejects(client.close(), { name: "KeptError", message: /state.headcount/ }); raise(9);', -9),
    ],
)
def test_typescript_spools_what_an_exit_leaves(host: Host, ending: str, status: int) -> None:
    host.proxy.faults = list(DOWN)
    reading = 'await client.addReading({ tenant: "a", id: 1, values: { n: 5 } });'
    host.run(f"const client = start({{ retryForMs: 0 }}); await fill(client); {reading} {ending}", status)
    assert len(host.records()) == 4 and host.spool.stat().st_mode & 0o777 == 0o700
    assert host.count_after_restart() == 3
    assert host.proxy.service.http.get("/items/a/meters/n?from=2025-01-01").json()["total"] == "5"


@pytest.mark.parametrize("before", ["", "start();"])
def test_typescript_spools_what_an_exit_handler_adds(host: Host, before: str) -> None:
    host.run(f'{before} process.on("exit", () => start().add("a", 1));')
    assert host.count_after_restart() == 1


def test_typescript_retries_at_a_natural_exit(host: Host) -> None:
    host.proxy.faults = [answer(503)] * 3
    host.run("await fill(start());")
    assert host.proxy.service.count("a") == 3 and not host.spool.exists()


@pytest.mark.parametrize("fault", [answer(503), problem(401, "key-required"), answer(404, text="<html>")])
def test_typescript_keeps_items_through_an_outage_and_a_full_queue(host: Host, fault: Callable) -> None:
    host.proxy.faults = [fault] * MANY
    process = host.start("""
        const client = start({ retryForMs: 0, maxPending: 3 });
        await fill(client);
        const { name, failures } = await client.add("a", "extra").catch((error) => error);
        assert.deepEqual([name, failures.map(({ item }) => item.id)], ["DeliveryError", ["extra"]]);
        await assert.rejects(client.flush(), { name: "KeptError" });
        console.log("kept");
        stay();
    """)
    assert process.stdout.readline() == "kept\n"
    host.proxy.faults = []
    until(lambda: host.proxy.service.count("a") > 0)
    assert host.proxy.service.count("a") == 3 and not host.spool.exists()


def test_typescript_takes_one_foreign_response_for_no_verdict(host: Host) -> None:
    host.proxy.faults = [answer(404, text="<html>")]
    host.run('const client = start(); await client.add("a", 1); assert.equal(await client.count("a"), 1);')


@pytest.mark.parametrize(("ending", "kept"), [("", 1), ("await client.flush().catch(() => {});", 0)])
def test_typescript_spools_refusals_that_nobody_has_collected(host: Host, ending: str, kept: int) -> None:
    def firewall(forward: Callable[[], httpx.Response]) -> httpx.Response:
        return httpx.Response(403) if b"<script>" in host.proxy.seen[-1].body else forward()

    host.proxy.faults = [firewall] * MANY
    host.run(f'const client = start(); await client.add("a", "<script>"); await fill(client); {ending}')
    assert host.proxy.service.count("a") == 3
    assert len(host.records()) == len(list(host.spool.parent.glob("*/refused.*"))) == kept
    host.run('const client = start(); assert.equal(await client.count("a"), 3); await client.close();')
    assert host.count_after_restart() == 3 + kept


def test_typescript_inherits_in_the_background_and_fails_no_call(host: Host) -> None:
    host.run('const client = start(); await fill(client); await client.add("a", ".."); process.exit();')
    host.proxy.faults = list(DOWN)
    assert str(host.spool) in host.run("await start({ retryForMs: 0 }).close();")
    host.proxy.faults = []
    host.run('await start({ key: "another" }).close();')
    assert len(host.records()) == 4
    process = host.start("start(); stay();")
    assert "1 item(s) not delivered" in process.stderr.readline()
    assert (host.proxy.service.count("a"), host.records()) == (3, [])


def test_typescript_erases_from_the_default_spool(host: Host) -> None:
    host.run('const client = start(); await fill(client); await client.add("b", 1); process.exit();')
    host.run("""
        const refusal = () => Response.json({ type: "urn:headcount:problem:key-required" }, { status: 401 });
        const client = start({ fetch: async (to, init) => (to.includes("/items?") ? refusal() : fetch(to, init)) });
        await client.erase("a");
        await client.reopen("a");
    """)
    assert (host.count_after_restart(), host.proxy.service.count("b")) == (0, 1)


def test_typescript_falls_back_to_a_private_temporary_folder(host: Host) -> None:
    (host.folder / "state").touch()
    guard, leave = host.folder / f"tmp/headcount-{os.geteuid()}", "await fill(start()); process.exit();"
    assert str(guard / host.name) in host.run(leave)
    guard.chmod(0o755)
    assert "3 undelivered item(s) are lost" in host.run(leave)
    host.run("""
        const client = start({ retryForMs: 0, fetch: () => Promise.reject(new Error()) });
        await fill(client);
        const { name, failures } = await client.close().catch((error) => error);
        assert.deepEqual([name, failures.length], ["DeliveryError", 3]);
        await start().close();
    """)
    assert not host.proxy.seen
    guard.chmod(0o700)
    assert host.count_after_restart() == 3


@pytest.mark.parametrize(("userinfo", "key"), [("", ""), ("", "hunter2"), ("ann:hunter2%40@", "")])
def test_typescript_and_python_deliver_each_others_default_spool(
    host: Host, app: Path, userinfo: str, key: str
) -> None:
    url = host.env["URL"] = host.proxy.url.replace("//", f"//{userinfo}")

    def python(code: str) -> None:
        start = f"import contextlib, headcount\nclient = headcount.Client({url!r}, key={key or None!r}, retry_for=0)\n"
        run(PYTHON, "-c", start + code, cwd=app, env=host.env)

    host.run(f'await fill(start({{ key: "{key}" }})); process.exit();')
    python("client.close()")
    assert host.proxy.service.count("a") == 3
    host.proxy.faults = list(DOWN)
    python('client.add("a", "python")\nwith contextlib.suppress(headcount.KeptError): client.close()')
    [spool] = host.spool.parent.iterdir()
    assert not any("hunter2" in file.read_text() for file in spool.iterdir())
    host.proxy.faults = []
    host.run(f'await start({{ key: "{key}" }}).close();')
    assert (host.proxy.service.count("a"), host.records()) == (4, [])
