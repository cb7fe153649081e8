"""The readings that the service has accepted, but that lost to another version of their id.

It needs no lock, because each step is one operation on a built-in container.

Invariant: a correction is called outranked or voided only at its first delivery. A repetition may have lost to a
version that came after it had counted.
"""

from __future__ import annotations

import contextlib
import logging
from collections import OrderedDict, deque
from collections.abc import Iterable

from ._log import log
from ._types import Conflict, ConflictError

# Beyond this many undelivered corrections, the oldest is taken for a repetition.
FRESH_MAX = 100_000
# The most conflicts that an error lists. All are logged.
CONFLICTS_LISTED_MAX = 1000


class Conflicts:
    def __init__(self) -> None:
        # The hashes of the corrections that this process has added, and that cannot have reached the service yet.
        self._fresh: OrderedDict[int, None] = OrderedDict()
        self._uncollected: deque[Conflict] = deque()

    def expect(self, line: str) -> None:
        """Take a correction that is being added, as JSON."""
        self._fresh[hash(line)] = None
        if len(self._fresh) > FRESH_MAX:
            self._fresh.popitem(last=False)

    def is_fresh(self, line: str) -> bool:
        return hash(line) in self._fresh

    def mark_sent(self, lines: Iterable[str]) -> None:
        """Take readings that have, or may have, reached the service."""
        if self._fresh:
            for line in lines:
                self._fresh.pop(hash(line), None)

    def add(self, conflicts: list[Conflict]) -> None:
        """Hand conflicts to the next flush. They are logged too, because there may never be one."""
        if conflicts:
            log(logging.ERROR, ConflictError(conflicts), conflicts=conflicts)
            self._uncollected.extend(conflicts[: max(0, CONFLICTS_LISTED_MAX - len(self._uncollected))])

    def collect(self) -> ConflictError | None:
        conflicts = []
        with contextlib.suppress(IndexError):
            for _ in range(len(self._uncollected)):
                conflicts.append(self._uncollected.popleft())
        return ConflictError(conflicts) if conflicts else None
