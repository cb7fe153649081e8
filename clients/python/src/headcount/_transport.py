"""Retries a request, at one coordinator after another. Blocking and async calls share the decisions."""

from __future__ import annotations

import asyncio
import codecs
import os
import random
import ssl
import time
from collections.abc import Iterator, Sequence
from email.utils import mktime_tz, parsedate_tz
from typing import Any

import httpx

from ._routes import explain
from ._session import Session
from ._types import RequestError

BACKOFF_MIN_S = 0.05
BACKOFF_MAX_S = 2.0

Json = dict[str, Any]


class Transport:
    def __init__(
        self, urls: Sequence[str], key: str | None, timeout: float, retry_for: float, tls: ssl.SSLContext | None
    ) -> None:
        if not urls or not all(url.scheme in ("http", "https") and url.host for url in map(httpx.URL, urls)):
            raise ValueError("give at least one URL, each like http://localhost:3000")
        key = (key or "").strip()
        if not (key.isascii() and key.isprintable()):
            raise ValueError("the API key has characters that no key has")
        self.urls = [url.rstrip("/") for url in urls]
        self.timeout = timeout
        self.session = Session()
        self._retry_for = retry_for
        self._settings: Json = {
            "headers": {"Authorization": f"Bearer {key}"} if key else {},
            "timeout": timeout,
            "verify": tls or httpx.create_ssl_context(),
        }
        # Threads share these two without a lock: a race costs one attempt at a worse coordinator.
        self._current = 0
        self._pauses: list[tuple[float, RequestError | None]] = [(0, None)] * len(urls)
        # Connections belong to one process, and async ones to one event loop.
        self._pools = {os.getpid(): httpx.Client(**self._settings)}
        self._async_pools: dict[asyncio.AbstractEventLoop, httpx.AsyncClient] = {}
        # The first pool and this codec import modules. If the thread did that during a fork, the child would hang.
        codecs.lookup("idna")

    def request(self, method: str, path: str, *, has_halves: bool = False, **request: Any) -> Json:
        """With `has_halves`, raise a 408 instead of sending the same bytes again."""
        pid = os.getpid()
        http = self._pools.get(pid) or self._pools.setdefault(pid, httpx.Client(**self._settings))
        attempts = self._attempts()
        while True:
            node, wait, backoff = next(attempts)
            if wait:
                time.sleep(wait)
            outcome: httpx.Response | Exception
            try:
                outcome = http.request(method, self.urls[node] + path, **request)
            except (httpx.RequestError, httpx.InvalidURL) as error:
                outcome = error
            if answer := self._judge(node, backoff, path, outcome, has_halves):
                return answer

    async def arequest(self, method: str, path: str, **request: Any) -> Json:
        loop = asyncio.get_running_loop()
        if (http := self._async_pools.get(loop)) is None:
            http = httpx.AsyncClient(**self._settings)
            self._async_pools = {loop: http}
        attempts = self._attempts()
        while True:
            node, wait, backoff = next(attempts)
            await asyncio.sleep(wait)
            outcome: httpx.Response | Exception
            try:
                outcome = await http.request(method, self.urls[node] + path, **request)
            except (httpx.RequestError, httpx.InvalidURL) as error:
                outcome = error
            if answer := self._judge(node, backoff, path, outcome):
                return answer

    def prefer_next(self) -> None:
        self._current = (self._current + 1) % len(self.urls)

    def close(self) -> None:
        if http := self._pools.pop(os.getpid(), None):
            http.close()

    async def aclose(self) -> None:
        if http := self._async_pools.pop(asyncio.get_running_loop(), None):
            await http.aclose()

    def _attempts(self) -> Iterator[tuple[int, float, float]]:
        """Yield a coordinator, the wait before asking it, and its backoff if it fails. Raise when time is up."""
        deadline = time.monotonic() + self._retry_for
        attempts, backoff, count = 0, BACKOFF_MIN_S, len(self.urls)
        while True:
            now = time.monotonic()
            waits = [max(0, until - now) for until, _ in self._pauses]
            node = self._current = min(((self._current + n) % count for n in range(count)), key=waits.__getitem__)
            error = self._pauses[node][1]
            # A coordinator that hangs must not use up the turn of the others.
            has_turn = attempts < count and not waits[node]
            if error and now + waits[node] > deadline and not has_turn:
                raise error.with_traceback(None)
            yield node, waits[node], backoff * random.SystemRandom().uniform(0.5, 1)
            attempts, backoff = attempts + 1, min(2 * backoff, BACKOFF_MAX_S)

    def _judge(
        self, node: int, backoff: float, path: str, outcome: httpx.Response | Exception, has_halves: bool = False
    ) -> Json | None:
        """Return the answer, or None for a retry. Raise a refusal."""
        if isinstance(outcome, httpx.InvalidURL):
            raise RequestError(f"{outcome}; ask for fewer or shorter names", 414)
        if isinstance(outcome, Exception):
            error = RequestError(f"no response: {outcome!r}")
            error.__cause__ = outcome
        else:
            body = _json(outcome)
            if outcome.is_success and body:
                return body
            detail = body.get("detail", f"{outcome.reason_phrase}, in a response that is not from Headcount")
            error = RequestError(explain(path, outcome.status_code, detail), outcome.status_code, body.get("type"))
            if not error.retryable or (has_halves and error.status == 408):
                raise error
            backoff = max(backoff, _retry_after(outcome.headers.get("Retry-After", "")))
        pause = (time.monotonic() + backoff, error)
        if error.status == 429:
            # A rate limit is meant for the key, so failing over would evade it.
            self._pauses = [pause] * len(self.urls)
        else:
            self._pauses[node] = pause
            self._current = (node + 1) % len(self.urls)
        return None


def _json(response: httpx.Response) -> Json:
    try:
        body = response.json()
    except ValueError:
        return {}
    return body if isinstance(body, dict) else {}


def _retry_after(header: str) -> float:
    if header.isdecimal():
        return float(header)
    date = parsedate_tz(header)
    return mktime_tz(date) - time.time() if date else 0
