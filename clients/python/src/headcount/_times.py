"""Parses the times in the service's responses."""

import re
from datetime import datetime
from functools import lru_cache

# More than the hours of a month.
BOUNDARIES_MAX = 1024


def instant(rfc3339: str) -> datetime:
    if "." in rfc3339:
        # Before Python 3.11, a fraction needs three or six digits.
        rfc3339 = re.sub(r"\.\d+", lambda fraction: fraction[0].ljust(7, "0")[:7], rfc3339)
    return datetime.fromisoformat(rfc3339.replace("Z", "+00:00"))


@lru_cache(maxsize=BOUNDARIES_MAX)
def boundary(rfc3339: str) -> datetime:
    """Parse the start or the end of a bucket. These repeat for each tenant and group."""
    return instant(rfc3339)
