"""The real LiteLLM proxy with `examples/litellm`, between a mock provider and a real service.

Invariant: LiteLLM uses its bundled data, and connects only to the servers of the test.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import socket
import subprocess
import sys
from decimal import Decimal
from pathlib import Path

import httpx
import yaml
from harness import ROOT, WAIT_MAX_S, Proxy, spool_variables, until
from provider import Json, Provider

BUNDLED = ["MODEL_COST_MAP", "ANTHROPIC_BETA_HEADERS", "AUTOROUTER_PRESETS", "BLOG_POSTS", "POLICY_TEMPLATES"]
OFFLINE = {"HF_HUB_OFFLINE": "1", "LITELLM_MODE": "PRODUCTION", **{f"LITELLM_LOCAL_{it}": "True" for it in BUNDLED}}
MODELS = {
    "down": "openai/gpt-4o",
    "embed": "openai/text-embedding-3-small",
    "claude": "anthropic/claude-sonnet-4-6",
    "first": "openai/gpt-4.1",
    "broken": "openai/gpt-4o",
    "unpriced": "openai/unpriced",
}
ROUTER = {
    "fallbacks": [{"down": ["small"]}, {"first": ["broken"]}],
    "model_group_alias": {"alias": "small"},
    "disable_cooldowns": True,
}
PASSED_THROUGH = ["OPENAI", "ANTHROPIC", "GEMINI"]
CHAT = "/v1/chat/completions"
TEAMS_MAX = 500
BUDGETS = {"*": 1_000_000, "ten": 300, "tight": 200, "zero": 0, **{f"unlimited-{n}": None for n in range(TEAMS_MAX)}}
NUMBERS = iter(range(TEAMS_MAX))


def new_team(kind: str) -> str:
    return f"{kind}-{next(NUMBERS)}"


class Gateway:
    def __init__(self, directory: Path, headcount: Proxy, provider: Provider, budgets: Json) -> None:
        self.directory, self.service, self.provider = directory, headcount.service, provider
        self.process: subprocess.Popen[bytes] | None = None
        self.http = httpx.Client(timeout=WAIT_MAX_S, trust_env=False, limits=httpx.Limits(max_keepalive_connections=0))
        shutil.copytree(ROOT / "examples/litellm", directory)
        self.log = directory / "log"
        self.log.touch()
        shutil.copy(Path(__file__).with_name("team_keys.py"), directory)
        config = yaml.safe_load((directory / "config.yaml").read_text())
        config["model_list"] += [{"model_name": name, "litellm_params": {"model": it}} for name, it in MODELS.items()]
        for model in config["model_list"]:
            model["litellm_params"].update(api_base=provider.url, api_key="mock")
        forwarded = {"path": "/forwarded", "target": provider.url + CHAT, "auth": True}
        config["general_settings"] = {"custom_auth": "team_keys.authenticate", "pass_through_endpoints": [forwarded]}
        config["router_settings"] = ROUTER
        (directory / "config.yaml").write_text(yaml.safe_dump(config))
        # A copy, so that Python writes no caches into the checkout.
        shutil.copytree(ROOT / "clients/python/src", directory / "packages")
        key = self.service.require_key()
        self.service.http.headers["Authorization"] = f"Bearer {key}"
        self.environment = {
            **OFFLINE,
            "LITELLM_TELEMETRY_DISABLED": "true",
            "PATH": os.environ["PATH"],
            "PYTHONPATH": str(directory / "packages"),
            "LITELLM_MASTER_KEY": f"sk-{os.urandom(24).hex()}",
            # Pass-through routes ignore `model_list`, and would otherwise call the real providers.
            **{f"{it}_API_BASE": provider.url for it in PASSED_THROUGH},
            **{f"{it}_API_KEY": "mock" for it in PASSED_THROUGH},
            **spool_variables(directory),
            "HEADCOUNT_URL": headcount.url,
            "HEADCOUNT_KEY": key,
            "HEADCOUNT_SPOOL": str(directory / "spool"),
            "HEADCOUNT_BUDGETS": json.dumps(budgets),
        }

    def start(self, **settings: str) -> None:
        self.kill()
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        self.http.base_url = f"http://127.0.0.1:{port}"
        program = Path(sys.executable).with_name("litellm")
        command = [program, "--config", "config.yaml", "--host", "127.0.0.1", "--port", str(port)]
        environment = {**self.environment, **settings}
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, cwd=self.directory, env=environment, stdout=log, stderr=log)
        until(lambda: not self.is_running() or self.is_listening())
        assert self.is_running(), self.log.read_text()

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def is_listening(self) -> bool:
        with contextlib.suppress(httpx.TransportError):
            return self.http.get("/health/liveliness").is_success
        return False

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def request(self, team: str, prompt: str = "hi", path: str = CHAT, **fields: object) -> httpx.Request:
        """With a prompt of up to 4 bytes, the estimate is 30 tokens."""
        chat = {} if "input" in fields else {"messages": [{"role": "user", "content": prompt}], "max_tokens": 28}
        headers = {"Authorization": f"Bearer sk-{team}", "x-litellm-call-id": "same"}
        return self.http.build_request("POST", path, json={"model": "small", **chat, **fields}, headers=headers)

    def call(self, team: str, prompt: str = "hi", path: str = CHAT, **fields: object) -> httpx.Response:
        return self.http.send(self.request(team, prompt, path, **fields))

    def connect(self, request: httpx.Request) -> socket.socket:
        """Send the request on a connection that the test can close before the answer."""
        headers = "".join(f"{name}: {value}\r\n" for name, value in request.headers.items())
        caller = socket.create_connection((request.url.host, request.url.port), WAIT_MAX_S)
        start = f"{request.method} {request.url.raw_path.decode()} HTTP/1.1"
        caller.sendall(f"{start}\r\n{headers}\r\n".encode() + request.content)
        return caller

    def readings(self, team: str) -> list[Json]:
        return self.service.http.get(f"/items/{team}/readings").raise_for_status().json()["readings"]

    def billed(self, team: str, count: int) -> list[Json]:
        """Wait for `count` readings above 0 and the end of all reservations, and return the readings above 0."""
        found: list[Json] = []

        def is_settled() -> bool:
            found[:] = [it for it in self.readings(team) if any(map(Decimal, it["values"].values()))]
            return len(found) >= count and not any("headcount_reserved" in it["dimensions"] for it in found)

        until(is_settled)
        return found

    def tokens(self, team: str, count: int) -> list[int]:
        return sorted(int(it["values"]["tokens"]) for it in self.billed(team, count))
