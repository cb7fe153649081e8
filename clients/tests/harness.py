"""A real service, a proxy that injects faults, and the drivers of the clients.

A driver reads lines of JSON, `[method, argument, …]`, and answers each with a line: the result,
`{"undelivered": [[id, retryable], …]}`, `{"kept": [id, …]}`, `{"conflicts": [[id, code], …]}`, `{"spool": message}`,
`{"inexact": answer}` or `{"status": status}`. An undelivered reading also has its values, and one that is refused at
once is `{"invalid": message}`. `["why", method, argument, …]` answers with the message of a read that is refused.
"""

import contextlib
import json
import os
import select
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import parse_qs, parse_qsl, urlsplit

import httpx

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("TARGET", ROOT / "target"))
PROGRAM = os.environ.get("CLIENTS_PROGRAM", TARGET / "debug/headcount")
EXAMPLES = Path(os.environ.get("CLIENTS_EXAMPLES", TARGET / "debug/examples"))
PYTHON = os.environ.get("CLIENTS_PYTHON", sys.executable)
NODE = "node"
# Only a test that fails waits this long.
WAIT_MAX_S = 300


def until(condition):
    deadline = time.monotonic() + WAIT_MAX_S
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.01)


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_MAX_S, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done


def answer(status, **response):
    return lambda forward: httpx.Response(status, **response)


def problem(status, kind):
    return answer(status, json={"type": f"urn:headcount:problem:{kind}", "detail": kind})


class Service:
    """`headcount serve` on a Unix socket, which unlike a port nobody can take during a restart."""

    def __init__(self, directory):
        self.data = f"{directory}/data"
        self.socket = f"{directory}/socket"
        self.process = None
        transport = httpx.HTTPTransport(uds=self.socket, verify=False, limits=httpx.Limits(max_keepalive_connections=0))
        self.http = httpx.Client(transport=transport, base_url="http://localhost", timeout=WAIT_MAX_S)

    def start(self, *flags):
        self.kill()
        listen = ["--listen", f"unix:{self.socket}"]
        self.process = subprocess.Popen([PROGRAM, "serve", *listen, "--data-dir", self.data, "--log", "warn", *flags])
        until(self.is_ready)

    def is_ready(self):
        assert self.process.poll() is None, "the service has ended"
        with contextlib.suppress(httpx.TransportError):
            return self.http.get("/readyz").is_success

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def require_key(self, *flags):
        key = run(PROGRAM, "key", "add", "test", "--data-dir", self.data, "--scope=read", "--scope=write", *flags)
        self.start()
        return key.stdout.strip()

    @contextlib.contextmanager
    def restoring(self) -> Iterator[None]:
        """Takes a backup, and restores it after the block."""
        backup = f"{self.data}.backup"
        run(PROGRAM, "backup", "--url", f"unix:{self.socket}", "--to", backup)
        yield
        self.kill()
        self.data += ".restored"
        run(PROGRAM, "restore", "--from", backup, "--data-dir", self.data)
        self.start()

    def count(self, tenant):
        return self.http.get(f"/items/{tenant}/count").json()["count"]


class Proxy(ThreadingHTTPServer):
    """Records requests in `seen`. Each takes the next of `faults`, or else is forwarded.

    A fault gets the function that forwards, and returns a response, or None to cut the connection.
    """

    def __init__(self, service):
        super().__init__(("127.0.0.1", 0), Handler)
        self.service, self.faults, self.seen = service, [], []
        self.headers = ["Authorization", "Content-Type", "Headcount-After"]
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        proxy = self.server
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        query = dict(parse_qsl(urlsplit(self.path).query))
        seen = SimpleNamespace(body=body, query=query, at=time.monotonic(), peer=self.client_address, response=None)
        seen.path = urlsplit(self.path).path
        seen.target, seen.headers = self.path, self.headers
        seen.tokens = parse_qs(urlsplit(self.path).query).get("after", [])
        fault = proxy.faults.pop(0) if proxy.faults else lambda forward: forward()
        proxy.seen.append(seen)
        headers = {name: self.headers[name] for name in proxy.headers if name in self.headers}
        with contextlib.suppress(httpx.TransportError):
            seen.response = fault(
                lambda: proxy.service.http.request(self.command, self.path, content=body, headers=headers)
            )
        self.close_connection = seen.response is None
        if response := seen.response:
            self.send_response_only(response.status_code)
            length = int(response.headers.setdefault("Content-Length", str(len(response.content))))
            for header in response.headers.items():
                self.send_header(*header)
            # A read may have left at its deadline.
            with contextlib.suppress(ConnectionError):
                self.end_headers()
                self.wfile.write(response.content)
            self.close_connection |= len(response.content) < length

    do_POST = do_DELETE = do_GET


def spool_variables(directory):
    """The environment that puts both default spools below a directory."""
    return {"XDG_STATE_HOME": f"{directory}/state", "TMPDIR": str(directory)}


def spooled(directory, pattern="*"):
    """The ids in the default spools below a directory, as often as they occur."""
    files = [it for it in Path(directory).glob(f"**/headcount*/*/{pattern}") if it.name != "spool.json"]
    return sorted(json.loads(line[9:])["id"] for file in files for line in file.read_bytes().splitlines() if line)


def driver_command(name, app):
    return {
        "python": [PYTHON, app / "driver.py", "Client"],
        "asyncio": [PYTHON, app / "driver.py", "AsyncClient"],
        "typescript": [NODE, app / "driver.mjs"],
        "rust": [EXAMPLES / "client_driver"],
    }[name]


class Driver(subprocess.Popen):
    def __init__(self, *command, env=None):
        super().__init__(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=env)
        self.is_busy = self.has_kept = False
        self.is_rust = Path(command[0]).name == "client_driver"

    def open(self, *proxies, **options):
        """No timer fires unless a case asks for it, so a slow machine changes no batch."""
        options = {"max_age": 3600, "timeout": 3600, "retry_for": 3600, **options}
        return self("open", [proxy.url for proxy in proxies], options)

    def begin(self, *call):
        self.is_busy = True
        print(json.dumps(call), file=self.stdin, flush=True)

    def has_answered(self, within=0):
        return bool(select.select([self.stdout], [], [], within)[0])

    def result(self):
        assert self.has_answered(WAIT_MAX_S), "the client hangs"
        result = json.loads(self.stdout.readline())
        self.is_busy = False
        self.has_kept |= isinstance(result, dict) and ("kept" in result or (self.is_rust and "undelivered" in result))
        return result

    def kept(self, *call):
        """The ids that a call reports as kept. The Rust driver lists them as undelivered."""
        result = self(*call)
        return sorted(row[0] for row in result["undelivered"]) if self.is_rust else result["kept"]

    def __call__(self, *call):
        # A Rust client has no `close`. It ends with its runtime.
        if self.is_rust and call == ("close",):
            result = self("flush")
            self.stdin.close()
            assert self.wait(WAIT_MAX_S) == 0
            return result
        self.begin(*call)
        return self.result()
