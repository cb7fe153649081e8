"""Retries a request, at one coordinator after another. Blocking and async calls share the decisions.

Invariant: only the service's own JSON is returned as an answer. Any other response is a `foreign` error.
"""

from __future__ import annotations

import asyncio
import codecs
import contextlib
import copy
import os
import random
import re
import ssl
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from email.utils import mktime_tz, parsedate_tz
from functools import partial
from typing import Any, TypeVar

import httpx

from . import _addresses, _endpoints
from ._conflicts import Conflicts
from ._deadline import NO_DEADLINE, Deadline
from ._log import Throttle
from ._pool import AsyncPool, Pool
from ._session import Session
from ._silence import PATIENCE_S, Abandoned, Health, Patience, cancelling
from ._streams import Attempt
from ._times import instant
from ._types import EXPIRED, ExpiredError, RequestError
from ._undelivered import UndeliveredReadings

BACKOFF_MIN_S = 0.05
BACKOFF_MAX_S = 2.0
# A longer `Retry-After`, such as that of a proxy's maintenance page, counts as this.
RETRY_AFTER_MAX_S = 10.0
PROBLEM_PREFIX = "urn:headcount:problem:"
LIMIT_EXCEEDED = PROBLEM_PREFIX + "limit-exceeded"
SPEND_PATHS = ("/spend", "/reserve")
BASIC_CHALLENGE = re.compile(r"(?:\A|,)\s*basic(?:[\s,]|\Z)", re.IGNORECASE)
PASSWORD_REQUIRED = (
    "a proxy in front of the service asks for basic authentication, and got no user and password that it accepts; "
    "put them into the URL, percent-encoded"
)

Json = dict[str, Any]
T = TypeVar("T")


@dataclass
class Doubt:
    """Whether a failed attempt of a request may have taken effect."""

    exists: bool = False
    # Whether any attempt failed with a 4xx, which is no sign of an outage. The spend judges a 410, which it may follow.
    was_rejected: bool = False

    def note(self, error: RequestError) -> None:
        """Among responses, only the service's own 4xx proves that nothing was stored."""
        self.exists |= error.foreign or (error.status or 0) >= 500
        self.was_rejected |= is_rejection(error) and not isinstance(error, ExpiredError)


class _Failures:
    """The failed attempts of one request, by coordinator."""

    def __init__(self, method: str, path: str, count: int, retry_for: float, once: bool) -> None:
        self._is_spend = path in SPEND_PATHS
        # A reopening takes minutes, and a repetition would report that the name was not erased.
        self.may_abandon = count > 1 and not (method == "POST" and path.endswith("/reopen"))
        self.patience_s = PATIENCE_S
        self.retry_until = time.monotonic() + retry_for
        self.once = once
        # The attempts that were not abandoned.
        self.attempts = 0
        self.errors: dict[int, RequestError] = {}
        # When each coordinator was last abandoned.
        self.abandoned_at: dict[int, float] = {}
        # These pauses delay only this request.
        self.pauses: list[tuple[float, RequestError | None]] = [(0, None)] * count

    def is_own(self, error: RequestError) -> bool:
        """A spend's 503 or timeout may concern only its tenant."""
        has_timed_out = isinstance(error.__cause__, (httpx.PoolTimeout, httpx.ReadTimeout))
        return self._is_spend and (has_timed_out or error.status == 503)


class Transport:
    def __init__(
        self, urls: Sequence[str], key: str | None, timeout: float, retry_for: float, tls: ssl.SSLContext | None
    ) -> None:
        self._endpoints = [_endpoints.parse(url) for url in urls]
        if not self._endpoints:
            raise ValueError(_endpoints.USAGE)
        key = (key or "").strip()
        if not (key.isascii() and key.isprintable()):
            raise ValueError("the API key has characters that no key has")
        self.urls = [endpoint.url for endpoint in self._endpoints]
        by_url = sorted(self._endpoints, key=lambda it: it.url)
        # What tells this client's key from others, in a spool.
        self.credential = key or next((it.userinfo for it in by_url if it.userinfo), "")
        self.timeout = timeout
        self.retry_for = retry_for
        self.session = Session()
        self.reset()
        self.warnings = Throttle()
        self.fail_open_warnings = Throttle()
        self._headers = {"Authorization": f"Bearer {key}"} if key else {}
        self._is_tls_given = tls is not None
        self._tls = tls or self._new_tls()
        # Threads share these two without a lock: a race costs one attempt at a worse coordinator.
        self._current = 0
        self._pauses: list[tuple[float, RequestError | None]] = [(0, None)] * len(self.urls)
        self._health = [Health() for _ in self.urls]
        self._addresses = [_addresses.Addresses() for _ in self.urls]
        # Connections belong to one process, and async ones to one event loop. Each URL has a pool.
        self._pools = {os.getpid(): self._new_pools()}
        self._async_pools: dict[asyncio.AbstractEventLoop, list[httpx.AsyncClient]] = {}
        # The first pool and this codec import modules. If the thread did that during a fork, the child would hang.
        codecs.lookup("idna")

    def reset(self) -> None:
        """Forget what is undelivered, as after a fork."""
        self.session.reset_lock()
        self.undelivered = UndeliveredReadings()
        self.conflicts = Conflicts()

    def sibling(self) -> Transport:
        """Return a transport to the same service that shares no lock, connection or pause with this one."""
        other = copy.copy(self)
        other.session = Session()
        other.reset()
        other._pauses = [(0, None)] * len(self.urls)
        other._pools, other._async_pools = {}, {}
        return other

    def request(
        self,
        method: str,
        path: str,
        field: str,
        *,
        has_halves: bool = False,
        once: bool = False,
        is_urgent: bool = False,
        deadline: Deadline = NO_DEADLINE,
        doubt: Doubt | None = None,
        **request: Any,
    ) -> Json:
        """Return the answer, which has `field`.

        With `has_halves`, raise a 408 instead of sending the same bytes again. With `once`, ask each URL once, and
        wait only for a rate limit. With `is_urgent`, leave a slow URL before it is known to be silent.
        """
        pid = os.getpid()
        pools = self._pools.get(pid) or self._pools.setdefault(pid, self._new_pools())
        failures = _Failures(method, path, len(self.urls), self.retry_for, once)
        attempts = self._attempts(failures, deadline)
        while True:
            node, wait, backoff = next(attempts)
            if wait:
                time.sleep(wait)
            outcome: httpx.Response | Exception | None = None
            attempt = Attempt(deadline, self._patience(failures, node, is_urgent))
            try:
                while outcome is None:
                    with self._watching(node, attempt, doubt):
                        timed = self._timed(request, deadline)
                        outcome = pools[node].request(method, self.urls[node] + path, **timed)
            except Abandoned:
                self._abandon(failures, node)
                continue
            except (httpx.RequestError, httpx.InvalidURL) as error:
                outcome = error
            if not isinstance(answer := self._answer(path, field, outcome), RequestError):
                return answer
            if doubt:
                doubt.note(answer)
            if has_halves and answer.status == 408:
                raise answer
            self._note(failures, node, answer, max(backoff, _retry_after(outcome)))

    async def arequest(
        self,
        method: str,
        path: str,
        field: str,
        *,
        is_urgent: bool = False,
        deadline: Deadline = NO_DEADLINE,
        doubt: Doubt | None = None,
        **request: Any,
    ) -> Json:
        loop = asyncio.get_running_loop()
        if (pools := self._async_pools.get(loop)) is None:
            pools = [httpx.AsyncClient(**it) for it in self._settings(AsyncPool, _addresses.async_transport)]
            self._async_pools = {loop: pools}
        failures = _Failures(method, path, len(self.urls), self.retry_for, once=False)
        attempts = self._attempts(failures, deadline)
        while True:
            node, wait, backoff = next(attempts)
            await asyncio.sleep(wait)
            outcome: httpx.Response | Exception | None = None
            attempt = Attempt(deadline, self._patience(failures, node, is_urgent))
            try:
                while outcome is None:
                    with self._watching(node, attempt, doubt), cancelling(attempt.patience):
                        timed = self._timed(request, deadline)
                        outcome = await pools[node].request(method, self.urls[node] + path, **timed)
            except Abandoned:
                self._abandon(failures, node)
                continue
            except (httpx.RequestError, httpx.InvalidURL) as error:
                outcome = error
            if not isinstance(answer := self._answer(path, field, outcome), RequestError):
                return answer
            if doubt:
                doubt.note(answer)
            self._note(failures, node, answer, max(backoff, _retry_after(outcome)))

    def prefer_next(self) -> None:
        self._current = (self._current + 1) % len(self.urls)

    def ready_at(self) -> float:
        """Return when some coordinator may be asked again."""
        return min(until for until, _ in self._pauses)

    def detach(self) -> list[httpx.Client]:
        """Return the pools for the caller to close. A later request gets new ones."""
        return self._pools.pop(os.getpid(), [])

    async def aclose(self) -> None:
        for pool in self._async_pools.pop(asyncio.get_running_loop(), ()):
            await pool.aclose()

    def _answer(self, path: str, field: str, outcome: httpx.Response | Exception) -> Json | RequestError:
        if isinstance(outcome, httpx.Response):
            self.session.note_service(outcome.headers.get("Headcount-Service", ""), outcome.is_success)
        return _judge(path, field, outcome)

    def _new_tls(self) -> ssl.SSLContext:
        """Loading the certificates takes about 40 ms. httpx needs a context for plain HTTP too."""
        is_needed = any(url.startswith("https:") for url in self.urls)
        return httpx.create_ssl_context() if is_needed else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    def _new_pools(self) -> list[httpx.Client]:
        return [httpx.Client(**it) for it in self._settings(Pool, _addresses.transport)]

    def _settings(
        self,
        pool: Callable[[Callable[[], T]], object],
        transport: Callable[[_addresses.Addresses, ssl.SSLContext, str | None], T],
    ) -> list[Json]:
        # gevent replaces the class when it patches a worker, and a context from before that cannot wrap its sockets.
        if not self._is_tls_given and not isinstance(self._tls, ssl.SSLContext):
            self._tls = self._new_tls()
        common = {"headers": self._headers, "timeout": self.timeout, "trust_env": False}
        return [
            {**common, "auth": it.auth, "transport": pool(partial(transport, addresses, self._tls, it.proxy))}
            for it, addresses in zip(self._endpoints, self._addresses)
        ]

    def _timed(self, request: Json, deadline: Deadline) -> Json:
        """The connections keep to a deadline by themselves, but the wait for a free one does not."""
        if not deadline.is_set:
            return request
        timeout = request.get("timeout", self.timeout)
        return {**request, "timeout": httpx.Timeout(timeout, pool=deadline.cap(timeout))}

    @contextlib.contextmanager
    def _watching(self, node: int, attempt: Attempt, doubt: Doubt | None) -> Iterator[None]:
        """Surround a request. One that uses up its deadline sends the next elsewhere, but pauses nobody."""
        try:
            with self._addresses[node].watching(attempt):
                try:
                    yield
                except BaseException:
                    # Noted here, because `watching` swallows a timeout to try the next address.
                    if doubt and attempt.has_written:
                        doubt.exists = True
                    raise
                self._health[node].note_response()
        except BaseException as error:
            if isinstance(error, httpx.TransportError) and not isinstance(error, httpx.PoolTimeout):
                self._health[node].is_silent = True
            if attempt.deadline.is_within(0):
                self._health[node].is_silent = True
                self._leave(node, next(self._not_silent(node), None))
                if isinstance(error, httpx.TimeoutException):
                    raise attempt.deadline.error() from error
            raise

    def _patience(self, failures: _Failures, node: int, is_urgent: bool) -> Patience | None:
        if not failures.may_abandon:
            return None
        return Patience(
            self._health[node], failures.patience_s, is_urgent, lambda: self._alternative(failures, node) is not None
        )

    def _not_silent(self, node: int) -> Iterator[int]:
        """Yield the other coordinators that are not silent, from the preferred one on."""
        count = len(self.urls)
        order = ((self._current + n) % count for n in range(count))
        return (it for it in order if it != node and not self._health[it].is_silent)

    def _alternative(self, failures: _Failures, node: int) -> int | None:
        """Return a coordinator that a request could ask at once, instead of waiting for `node`."""
        now = time.monotonic()
        may_retry = not failures.once and now < failures.retry_until
        for other in self._not_silent(node):
            is_paused = max(failures.pauses[other][0], self._pauses[other][0]) > now
            # Without this, a request would alternate between URLs that all drop packets.
            is_tried = self._health[other].responded_at < failures.abandoned_at.get(other, 0)
            if not (is_paused or is_tried) and (may_retry or other not in failures.errors):
                return other
        return None

    def _abandon(self, failures: _Failures, node: int) -> None:
        failures.patience_s *= 2
        failures.abandoned_at[node] = time.monotonic()
        self._leave(node, self._alternative(failures, node))

    def _leave(self, node: int, other: int | None) -> None:
        self._current = (node + 1) % len(self.urls) if other is None else other

    def _attempts(self, failures: _Failures, deadline: Deadline) -> Iterator[tuple[int, float, float]]:
        """Yield a coordinator, the wait before asking it, and its backoff if it fails. Raise when time is up."""
        count = len(self.urls)
        backoffs = iter_backoffs()
        while True:
            now = time.monotonic()
            pauses = [own if own[0] > shared[0] else shared for own, shared in zip(failures.pauses, self._pauses)]
            waits = [max(0, until - now) for until, _ in pauses]
            node = self._current = min(((self._current + n) % count for n in range(count)), key=waits.__getitem__)
            error = pauses[node][1]
            # A coordinator that hangs must not use up the turn of the others.
            has_turn = failures.attempts < count and not waits[node]
            is_late = now + waits[node] > failures.retry_until
            if error and not has_turn and (is_late or (failures.once and error.status != 429)):
                # That a coordinator is down says more than that another URL leads elsewhere.
                errors = (error, *failures.errors.values())
                raise next((it for it in errors if it.retryable), error).with_traceback(None)
            if deadline.is_within(waits[node]):
                cause = error if waits[node] else None
                raise deadline.error(cause) from cause
            yield node, waits[node], next(backoffs)

    def _note(self, failures: _Failures, node: int, error: RequestError, backoff: float) -> None:
        """Leave a coordinator alone after its error, or raise the error if no retry can help."""
        failures.errors[node] = error
        failures.attempts += 1
        pauses = failures.pauses if failures.is_own(error) else self._pauses
        if is_astray(error):
            if sum(map(is_astray, failures.errors.values())) == len(self.urls):
                pauses[:] = [(0, None)] * len(self.urls)
                raise error
            backoff = BACKOFF_MAX_S
        elif not error.retryable:
            raise error
        pause = (time.monotonic() + backoff, error)
        if error.status == 429:
            # A rate limit is meant for the key, so failing over would evade it.
            self._pauses = [pause] * len(self.urls)
        else:
            pauses[node] = pause
            self._current = (node + 1) % len(self.urls)


def iter_backoffs() -> Iterator[float]:
    backoff = BACKOFF_MIN_S
    while True:
        yield backoff * random.SystemRandom().uniform(0.5, 1)
        backoff = min(2 * backoff, BACKOFF_MAX_S)


def _judge(path: str, field: str, outcome: httpx.Response | Exception) -> Json | RequestError:
    if isinstance(outcome, httpx.InvalidURL):
        return RequestError(f"{outcome}; ask for shorter names", 414)
    if isinstance(outcome, Exception):
        error = RequestError(f"no response: {outcome!r}")
        error.__cause__ = outcome
        return error
    body = _json(outcome)
    if (outcome.is_success or body.get("type") == LIMIT_EXCEEDED) and field in body:
        return body
    detail = str(body.get("detail", f"{outcome.reason_phrase}, in a response that is not from Headcount"))
    is_foreign = not str(body.get("type")).startswith(PROBLEM_PREFIX)
    status = outcome.status_code
    if is_foreign and status == 401 and BASIC_CHALLENGE.search(outcome.headers.get("WWW-Authenticate", "")):
        detail = PASSWORD_REQUIRED
    if status == 410 and body.get("type") == EXPIRED:
        with contextlib.suppress(ValueError):
            return ExpiredError(detail, instant(str(body.get("expired_before"))))
    if status == 404:
        detail = f"{detail.rstrip('.')}. Either the URL is not that of a coordinator, or a proxy hides the path {path}"
    code = None if is_foreign else body.get("code")
    if path in SPEND_PATHS and not is_foreign and (invalid := body.get("errors")):
        detail, code = invalid[0]["detail"], invalid[0].get("code")
    return RequestError(detail, status, body.get("type"), foreign=is_foreign, code=code)


def is_rejection(error: BaseException | None) -> bool:
    return isinstance(error, RequestError) and 400 <= (error.status or 0) < 500


def is_astray(error: RequestError) -> bool:
    """Return whether the URL leads to something else. A proxy's 413 and 414 are about the request."""
    return error.foreign and not error.retryable and error.status not in (413, 414)


def _json(response: httpx.Response) -> Json:
    try:
        body = response.json()
    except ValueError:
        return {}
    return body if isinstance(body, dict) else {}


def _retry_after(outcome: httpx.Response | Exception) -> float:
    header = "" if isinstance(outcome, Exception) else outcome.headers.get("Retry-After", "")
    if header.isdecimal():
        return min(float(header), RETRY_AFTER_MAX_S)
    try:
        date = parsedate_tz(header)
        return min(mktime_tz(date) - time.time(), RETRY_AFTER_MAX_S) if date else 0
    except (ValueError, OverflowError):
        return 0
