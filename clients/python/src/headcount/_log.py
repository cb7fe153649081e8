"""The lines that a client logs.

Invariant: logging never raises, so a faulty handler cannot end the sender.
"""

from __future__ import annotations

import contextlib
import logging
import math
import time
import traceback

# The least time between two lines about a lasting condition.
REPEAT_MIN_S = 60

_logger = logging.getLogger("headcount")


def log(level: int, message: object, **extra: object) -> None:
    try:
        _logger.log(level, "headcount: %s", message, extra=extra)
    except Exception:
        with contextlib.suppress(OSError, ValueError):
            traceback.print_exc()


class Throttle:
    """Warns of one lasting condition."""

    def __init__(self) -> None:
        self._next = -math.inf

    def warn(self, message: object) -> None:
        if (now := time.monotonic()) >= self._next:
            self._next = now + REPEAT_MIN_S
            log(logging.WARNING, message)
