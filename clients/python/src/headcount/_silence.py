"""Lets a request stop waiting for a URL at which another request has got no response.

Invariant: a request leaves a URL only for one that is not silent, and its patience doubles each time. So a service that
is merely slow gets the whole timeout in the end.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator

import anyio

# How long a request first waits at a silent URL. One missed deadline may mean no more than a slow tenant.
PATIENCE_S = 1.0
# How soon a waiting request notices that it should leave.
SILENCE_POLL_S = 0.1


class Abandoned(Exception):
    """An attempt has ended early, so that its request can go to another URL."""


class Health:
    """The latest news of one URL. Threads share it without a lock: a race costs one attempt."""

    def __init__(self) -> None:
        self.is_silent = False
        self.responded_at = 0.0

    def note_response(self) -> None:
        self.is_silent, self.responded_at = False, time.monotonic()


class Patience:
    """Decides when one attempt is abandoned. An urgent one does not wait for another request to fail first."""

    def __init__(self, health: Health, seconds: float, is_urgent: bool, has_alternative: Callable[[], bool]) -> None:
        self._health = health
        self._is_urgent = is_urgent
        self._start = time.monotonic()
        self.seconds = seconds
        self.has_alternative = has_alternative

    def is_over(self) -> bool:
        if not (self._is_urgent or self._health.is_silent):
            return False
        since = self._start if self._is_urgent else max(self._start, self._health.responded_at)
        return time.monotonic() - since >= self.seconds and self.has_alternative()


@contextlib.contextmanager
def cancelling(patience: Patience | None) -> Iterator[None]:
    """Surround an async request, and raise `Abandoned` once the patience is over."""
    if patience is None:
        yield
        return
    loop, scope = asyncio.get_running_loop(), anyio.CancelScope()
    timer: asyncio.TimerHandle

    def poll() -> None:
        nonlocal timer
        if patience.is_over():
            scope.cancel()
        else:
            timer = loop.call_later(SILENCE_POLL_S, poll)

    timer = loop.call_later(patience.seconds, poll)
    try:
        # Before Python 3.11, asyncio alone cannot tell this cancellation from the caller's.
        with scope:
            yield
            return
    finally:
        timer.cancel()
    raise Abandoned
