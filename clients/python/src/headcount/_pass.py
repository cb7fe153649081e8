"""One pass over the files of a spool.

Invariant: an item leaves the spool only if the service has acknowledged it or has called it invalid, and no wrong
clock explains that. Each pass reads the files again, so what an erasure has discarded is not retried from memory.
"""

from __future__ import annotations

import os
import random
from collections.abc import Callable

from ._delivery import Result, Sieve, deliver, failure, may_pass_later
from ._rows import Row
from ._spool import REFUSED, Content, Kind, Spool
from ._transport import Transport
from ._types import Failure, RequestError, SpoolError

# How often refused items are tried again, unless somebody flushes.
REFUSED_RETRY_S = 60
# The most kept items that an error lists.
KEPT_LISTED_MAX = 1000


class Pass:
    def __init__(
        self, spool: Spool, transport: Transport, batch_size: int, give_up: Callable[[list[Failure]], None]
    ) -> None:
        self._spool = spool
        self._transport = transport
        self._batch_size = batch_size
        self._give_up = give_up
        self._pid = os.getpid()
        self._tried: set[str] = set()
        self.kept: dict[Row, Failure] = {}
        self.refused: dict[str, RequestError] = {}

    def run(self, claim_s: float = 0, with_refused: bool = True) -> None:
        """Raise the first error that is no verdict on items."""
        with self._spool.explained():
            self._spool.bind()
            self._spool.sweep()
            for kind in REFUSED:
                self._send_added(kind, claim_s)
            if with_refused:
                for kind in REFUSED.values():
                    self._send_refused(kind)

    def refusal_note(self) -> str:
        return (
            f"items of {len(self.refused)} tenant(s) are refused, but kept in the spool {self._spool.folder} and "
            f"retried (deleting its files refused.* gives them up): {next(iter(self.refused.values()))}"
        )

    def _send_added(self, kind: Kind, claim_s: float) -> None:
        # The open file comes last, so that it fills up during an outage.
        self._send_sealed(kind, claim_s)
        self._spool.seal(kind)
        self._send_sealed(kind, claim_s)

    def _send_refused(self, kind: Kind) -> None:
        # Sealing the open file at every retry would leave ever more small ones.
        rows = self._spool.read(f"{kind}.open").rows
        again, _, result = self._try(rows)
        if result.error:
            raise result.error
        # A full disk leaves it without a whole record.
        if len(again) < len(rows) or not rows:
            self._spool.seal(kind)
        self._send_sealed(kind, 0)

    def _send_sealed(self, kind: Kind, claim_s: float) -> None:
        names = [name for name in self._spool.sealed(kind, claim_s) if name not in self._tried]
        self._tried.update(names)
        # Clients that work off one backlog should seldom meet at a file.
        random.SystemRandom().shuffle(names)
        for name in names:
            self._send_file(kind, name)

    def _send_file(self, kind: Kind, name: str) -> None:
        content = self._spool.read(name)
        refused, invalid, result = self._try(content.rows)
        try:
            self._settle(kind, content, refused, result.unsent)
        except OSError:
            # A full disk must not keep the other files from being delivered, which is what frees space.
            if not (refused or result.error):
                raise
            if kind in REFUSED and not result.error:
                self._spool.set_aside_whole(REFUSED[kind], name)
        self._give_up(invalid)
        if result.error:
            raise result.error

    def _settle(self, kind: Kind, content: Content, refused: list[Row], rest: list[Row]) -> None:
        if refused and kind in REFUSED and self._spool.is_current(content):
            self._spool.set_aside(REFUSED[kind], refused)
        else:
            rest = rest + refused
        if not rest or len(rest) < len(content.rows):
            self._spool.reduce(content, rest)

    def _try(self, rows: list[Row]) -> tuple[list[Row], list[Failure], Result]:
        """Post items. Return those that are refused but may pass later, the invalid ones, and the result."""
        # A proxy's 403 is about one item, not about its tenant.
        forbidden = {tenant: it for tenant, it in self.refused.items() if it.status == 403 and not it.foreign}
        allowed = [row for row in rows if row[0] not in forbidden]
        result = deliver(self._transport, allowed, self._batch_size, sieve=Sieve(self._transport))
        if os.getpid() != self._pid:
            raise SpoolError("this round is the parent's")
        refused, invalid = [], []
        for row, error in result.refused + [(row, forbidden[row[0]]) for row in rows if row[0] in forbidden]:
            if may_pass_later(row, error):
                refused.append(row)
                self.refused[row[0]] = error
                self._list(row, error)
            else:
                invalid.append(failure(row, error))
        if result.error:
            for row in result.unsent[:KEPT_LISTED_MAX]:
                self._list(row, result.error)
        return refused, invalid, result

    def _list(self, row: Row, error: RequestError) -> None:
        if len(self.kept) < KEPT_LISTED_MAX:
            self.kept[row] = failure(row, error)
