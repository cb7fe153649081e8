"""Scenarios for a real chat server that calls `reserve` around a mock of a streaming model.

Invariant: every language bills the same amounts for the same events.
"""

import contextlib
import json
import os
import signal
import socket
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from subprocess import Popen
from typing import Any, NamedTuple

import httpx
import pytest
from harness import WAIT_MAX_S, Proxy, Service, until
from test_hosts import running
from test_reserve_python import OPEN, settled, stored

# The servers take four characters for a token, so a prompt has 100 tokens.
PROMPT_CHARS = 400


class Model(BaseHTTPRequestHandler):
    """Streams three chunks, and then a usage of 200 tokens. The prompt chooses a fault."""

    def do_POST(self) -> None:
        prompt = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["messages"][0]["content"].strip()
        if prompt == "reject":
            return self.send_error(400)
        self.send_response_only(200)
        self.send_header("Content-Type", "text/event-stream")
        self.end_headers()
        if prompt == "think":
            self.server.resume.wait()
        for letter in "abc":
            self.event(choices=[{"index": 0, "delta": {"content": letter + "\n"}}])
        if prompt == "break":
            return self.event(error={"message": "overloaded"})
        if prompt == "pause":
            self.server.resume.wait()
        self.event(choices=[], usage={"total_tokens": 200})

    def event(self, **data: Any) -> None:
        with contextlib.suppress(ConnectionError):
            self.wfile.write(f"data: {json.dumps(data)}\n\n".encode())


def question(tenant: str, prompt: str) -> dict[str, str]:
    return {"tenant": tenant, "user": "ann", "prompt": prompt.ljust(PROMPT_CHARS)}


class Chat(NamedTuple):
    process: Popen
    http: httpx.Client
    resume: threading.Event

    def ask(self, tenant: str, prompt: str = "hello") -> httpx.Response:
        return self.http.post("/chat", params=question(tenant, prompt))

    @contextlib.contextmanager
    def paused(self, tenant: str) -> Iterator[Iterator[str]]:
        with self.http.stream("POST", "/chat", params=question(tenant, "pause")) as response:
            lines = response.iter_lines()
            assert [next(lines) for _ in range(3)] == ["a", "b", "c"]
            yield lines

    def stop(self) -> None:
        self.process.terminate()
        # uvicorn raises the signal again after its shutdown.
        assert self.process.wait(WAIT_MAX_S) in (0, -signal.SIGTERM)


class Settings(NamedTuple):
    max: int = 1_000_000
    fail_open: bool = False
    # Python's blocking client, or TypeScript's `reserve` without a callback.
    other_form: bool = False
    # Whether settlements stay in the spool until something asks for them.
    holds_settlements: bool = False
    # Whether the server reads the time from the file `clock`.
    clock_in_file: bool = False


Start = Callable[[Settings], Chat]


class Scenarios(ABC):
    @abstractmethod
    def install(self, folder: Path, url: str, fd: int, settings: Settings) -> list[str]:
        """Writes the server into `folder`, and returns the command that serves on the socket `fd`."""

    @pytest.fixture
    def start(self, app: Path, proxy: Proxy, tmp_path: Path) -> Iterator[Start]:
        (tmp_path / "node_modules").symlink_to(app / "node_modules")
        with ThreadingHTTPServer(("127.0.0.1", 0), Model) as model, contextlib.ExitStack() as stack:
            model.resume = threading.Event()
            threading.Thread(target=model.serve_forever, args=[0.01], daemon=True).start()
            stack.callback(model.shutdown)
            stack.callback(model.resume.set)
            model_url = f"http://127.0.0.1:{model.server_port}"
            env = {**os.environ, "PYTHONPATH": app, "OPENAI_BASE_URL": model_url, "OPENAI_API_KEY": "mock"}

            def launch(settings: Settings) -> Chat:
                with socket.create_server(("127.0.0.1", 0)) as listener:
                    fd, url = listener.fileno(), f"http://127.0.0.1:{listener.getsockname()[1]}"
                    command = self.install(tmp_path, proxy.url, fd, settings)
                    process = stack.enter_context(running(*command, pass_fds=[fd], cwd=tmp_path, env=env))
                http = httpx.Client(base_url=url, timeout=WAIT_MAX_S, trust_env=False, headers={"Connection": "close"})
                return Chat(process, stack.enter_context(http), model.resume)

            yield launch

    @pytest.mark.parametrize("other_form", [False, True])
    def test_errors_disconnects_and_sigterm(self, start: Start, service: Service, other_form: bool) -> None:
        chat = start(Settings(other_form=other_form))
        assert chat.ask("whole").text == "a\nb\nc\n"
        assert chat.ask("rejected", "reject").status_code == 500
        with pytest.raises(httpx.TransportError):
            chat.ask("broken", "break")
        with chat.paused("left"):
            assert stored(service, "left") == [OPEN]
        with chat.http.stream("POST", "/chat", params=question("impatient", "think")):
            assert stored(service, "impatient") == [OPEN]
        bills = {"whole": [settled(200)], "rejected": [], "broken": [settled(103)]}
        bills |= {"left": [settled(103)], "impatient": [settled(100)]}
        until(lambda: all(stored(service, tenant) != [OPEN] for tenant in bills))
        assert {tenant: stored(service, tenant) for tenant in bills} == bills
        with chat.paused("deploy"):
            chat.stop()
        assert stored(service, "deploy") == [settled(103)]

    def test_every_call_that_fits_is_served(self, start: Start, service: Service) -> None:
        chat = start(Settings(max=7800, holds_settlements=True))
        assert [chat.ask("a").status_code for _ in range(21)] == [200] * 20 + [402]
        chat.stop()
        assert stored(service, "a") == [settled(200)] * 20

    def test_kill_leaves_a_marked_estimate_and_spooled_settlements(self, start: Start, service: Service) -> None:
        chat = start(Settings(holds_settlements=True))
        chat.ask("done")
        with chat.paused("cut"):
            chat.process.kill()
            chat.process.wait()
        assert stored(service, "done") == [OPEN]
        start(Settings())
        until(lambda: stored(service, "done") != [OPEN])
        assert [stored(service, "done"), stored(service, "cut")] == [[settled(200)], [OPEN]]

    @pytest.mark.parametrize("fail_open", [False, True])
    def test_an_outage_bills_only_served_calls(self, start: Start, service: Service, fail_open: bool) -> None:
        chat = start(Settings(fail_open=fail_open))
        with chat.paused("before") as rest:
            service.kill()
            assert chat.ask("during").status_code == (200 if fail_open else 503)
            chat.resume.set()
            assert list(rest) == []
        service.start()
        chat.stop()
        assert stored(service, "before") == [settled(200)]
        assert stored(service, "during") == ([settled(200)] if fail_open else [])

    def test_a_stream_belongs_to_its_first_month(self, start: Start, service: Service, tmp_path: Path) -> None:
        (tmp_path / "clock").write_text("2025-05-31T21:59:59.999999+00:00")
        chat = start(Settings(max=4000, clock_in_file=True))
        with chat.paused("a"):
            assert chat.ask("a").status_code == 402
            (tmp_path / "clock").write_text("2025-05-31T22:00:00+00:00")
            assert chat.ask("a").status_code == 200
        chat.stop()
        months = {"from": "2025-05-01", "to": "2025-07-01", "step": "month", "tz": "Europe/Berlin"}
        buckets = service.http.get("/items/a/meters/tokens", params=months).json()["buckets"]
        assert [it["value"] for it in buckets] == ["103", "200"]
