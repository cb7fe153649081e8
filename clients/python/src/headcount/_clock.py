"""Tells an item whose time is wrong from a service whose clock is.

Invariant: in doubt an item is not invalid, because a spool then keeps it.
"""

from __future__ import annotations

import time
from datetime import datetime

from ._times import instant
from ._types import RequestError

# How far the service lets a time be ahead of its clock.
AHEAD_MAX_S = 86400
# How the service refuses a later time.
AHEAD_CODE = "time-ahead"
# A greater Unix time is in a smaller unit.
UNIX_SECONDS_MAX = 10**11


def is_service_behind(at: datetime | str | None, error: RequestError) -> bool:
    """Return whether the service calls a time ahead that is not so by this machine's clock."""
    if at is None or error.code != AHEAD_CODE:
        return False
    try:
        return _unix_seconds(at) <= time.time() + AHEAD_MAX_S
    except (ValueError, OverflowError):
        return True


def _unix_seconds(at: datetime | str) -> float:
    if isinstance(at, datetime):
        return at.timestamp()
    # Node.js spools any text as a time.
    if not at.replace(".", "", 1).isdecimal():
        return instant(at.upper()).timestamp()
    seconds = int(at.partition(".")[0])
    while seconds >= UNIX_SECONDS_MAX:
        seconds //= 1000
    return seconds
