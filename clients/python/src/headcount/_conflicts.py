"""The readings that the service has accepted, but that lost to another version of their id.

It needs no lock, because each step is one operation on a built-in container.

Invariant: a correction is called outranked or voided only at its first delivery. A repetition may have lost to a
version that came after it had counted.
"""

from __future__ import annotations

import logging
from collections import OrderedDict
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
        # By the reading's JSON, because a spend and the sender may both post it.
        self._uncollected: dict[str, Conflict] = {}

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

    def add(self, by_line: dict[str, Conflict]) -> None:
        """Hand conflicts to the next flush. They are logged too, because there may never be one."""
        if new := [(line, it) for line, it in by_line.items() if line not in self._uncollected]:
            conflicts = [it for _, it in new]
            log(logging.ERROR, ConflictError(conflicts), conflicts=conflicts)
            self._uncollected.update(new[: max(0, CONFLICTS_LISTED_MAX - len(self._uncollected))])

    def collect(self) -> ConflictError | None:
        conflicts = [it for line in list(self._uncollected) if (it := self._uncollected.pop(line, None))]
        return ConflictError(conflicts) if conflicts else None
