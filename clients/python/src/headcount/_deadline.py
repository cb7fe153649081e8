"""The time that a read or a spend has left.

Invariant: a deadline ends only its caller's waiting. It never makes the client give up an item.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable
from typing import TypeVar

from ._types import DeadlineError

# A longer deadline counts as none, because locks and sockets refuse huge timeouts.
DEADLINE_MAX_S = 30 * 86400

T = TypeVar("T")


class Deadline:
    def __init__(self, seconds: float | None) -> None:
        if seconds is not None and math.isnan(seconds):
            raise ValueError("deadline must be a number of seconds")
        self.seconds = math.inf if seconds is None or seconds > DEADLINE_MAX_S else float(seconds)
        self._end = time.monotonic() + self.seconds
        self.is_set = self.seconds < math.inf

    def is_within(self, seconds: float) -> bool:
        return time.monotonic() + seconds >= self._end

    def cap(self, timeout: float | None = None) -> float | None:
        """Return the timeout of the next wait, or raise if there is no time for one."""
        if not self.is_set:
            return timeout
        if (left := self._end - time.monotonic()) <= 0:
            raise self.error()
        return left if timeout is None else min(left, timeout)

    async def bound(self, work: Awaitable[T]) -> T:
        if not self.is_set:
            return await work
        try:
            return await asyncio.wait_for(work, self._end - time.monotonic())
        except DeadlineError:
            raise
        except asyncio.TimeoutError:
            raise self.error() from None

    def error(self, cause: Exception | None = None) -> DeadlineError:
        why = f": {cause}" if cause else ""
        return DeadlineError(f"no answer within the deadline of {self.seconds:g} s{why}")


NO_DEADLINE = Deadline(None)
