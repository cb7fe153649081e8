"""One pass over the files of a spool.

Invariant: an item leaves the spool only if the service has acknowledged it or has called it invalid, and no wrong
clock explains that. Each pass reads the files again, so what an erasure has discarded is not retried from memory.
"""

from __future__ import annotations

import os
import random
from collections.abc import Callable

from ._default_spool import key_tag
from ._delivery import Result, Sieve, deliver, failure, is_forbidden, is_moot, may_pass_later
from ._rows import Row, Topic, topic
from ._spool import REFUSED, Content, Kind, Spool, forbidden_kind, is_forbidden_to, kind_of
from ._transport import Transport
from ._types import Failure, RequestError, SpoolError

# How often refused items are tried again, unless somebody flushes.
REFUSED_RETRY_S = 60
# The most kept items that an error lists.
KEPT_LISTED_MAX = 1000
# How much of the items that are forbidden to the key is read for that list.
FORBIDDEN_LISTED_BYTES_MAX = 64 * 1024


class Pass:
    def __init__(
        self,
        spool: Spool,
        transport: Transport,
        batch_size: int,
        give_up: Callable[[list[Failure]], None],
        service: str | None = None,
    ) -> None:
        self._spool = spool
        self._transport = transport
        self._batch_size = batch_size
        self._give_up = give_up
        self._service = service
        self._tag = key_tag(transport)
        self._pid = os.getpid()
        self._tried: set[str] = set()
        self._forbidden: dict[str, RequestError] = {}
        self._first_refusal: RequestError | None = None
        self.kept: dict[Row, Failure] = {}
        # The topics whose answers lack refused items.
        self.refused: set[Topic] = set()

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
                self._send_forbidden()

    def note(self) -> str:
        """Return a sentence on the refused items, if there are any."""
        if not self._first_refusal:
            return ""
        return (
            f"items are refused, but kept in the spool {self._spool.folder} "
            f"(deleting its files refused.* gives them up): {self._first_refusal}"
        )

    def _send_added(self, kind: Kind, claim_s: float) -> None:
        # The open file comes last, so that it fills up during an outage.
        self._send_sealed(kind, claim_s)
        self._spool.seal(kind)
        self._send_sealed(kind, claim_s)

    def _send_refused(self, kind: Kind) -> None:
        # Sealing the open file at every retry would leave ever more small ones.
        rows = self._spool.read(f"{kind}.open").rows
        aside, _, result = self._try(kind, rows)
        if result.error:
            raise result.error
        # A full disk leaves it without a whole record.
        if len(aside.get(kind, ())) < len(rows) or not rows:
            self._spool.seal(kind)
        self._send_sealed(kind, 0)

    def _send_forbidden(self) -> None:
        """A key's tenants never change, so each key tries an item once."""
        for kind in self._spool.forbidden_kinds():
            if not is_forbidden_to(kind, self._tag):
                self._send_added(kind, 0)
            elif not self._first_refusal:
                error = RequestError("the API key does not allow these items, so they wait for another key", 403)
                name = next(iter(self._spool.sealed(kind)), f"{kind}.open")
                for row in self._spool.read(name, FORBIDDEN_LISTED_BYTES_MAX).rows:
                    self._first_refusal = error
                    self._list(row, error)

    def _send_sealed(self, kind: Kind, claim_s: float) -> None:
        names = [name for name in self._spool.sealed(kind, claim_s) if name not in self._tried]
        self._tried.update(names)
        # Clients that work off one backlog should seldom meet at a file.
        random.SystemRandom().shuffle(names)
        for name in names:
            self._send_file(kind, name)

    def _send_file(self, kind: Kind, name: str) -> None:
        content = self._spool.read(name)
        aside, invalid, result = self._try(kind, content.rows)
        try:
            self._settle(kind, content, aside, result.unsent)
        except OSError:
            # A full disk must not keep the other files from being delivered, which is what frees space.
            if not (aside or result.error):
                raise
            if kind in REFUSED and not result.error:
                self._spool.set_aside_whole(REFUSED[kind], name)
        self._give_up(invalid)
        if result.error:
            raise result.error

    def _settle(self, kind: Kind, content: Content, aside: dict[Kind, list[Row]], rest: list[Row]) -> None:
        for other, rows in aside.items():
            if other != kind and self._spool.is_current(content):
                self._spool.set_aside(other, rows)
            else:
                rest = rest + rows
        if not rest or len(rest) < len(content.rows):
            self._spool.reduce(content, rest)

    def _try(self, kind: Kind, rows: list[Row]) -> tuple[dict[Kind, list[Row]], list[Failure], Result]:
        """Post items. Return those that may pass later by their new kind, the invalid ones, and the result."""
        known = [(row, self._forbidden[row[0]]) for row in rows if row[0] in self._forbidden]
        allowed = [row for row in rows if row[0] not in self._forbidden]
        sieve = Sieve(self._transport)
        result = deliver(self._transport, allowed, self._batch_size, sieve=sieve, service=self._service)
        if os.getpid() != self._pid:
            raise SpoolError("this round is the parent's")
        aside: dict[Kind, list[Row]] = {}
        invalid = []
        for row, error in result.refused + known:
            if may_pass_later(row, error):
                other = forbidden_kind(kind, self._tag) if is_moot(error) else REFUSED[kind_of(row)]
                aside.setdefault(other, []).append(row)
                self._note_refusal(row, error)
            else:
                invalid.append(failure(row, error))
        if result.error:
            for row in result.unsent[:KEPT_LISTED_MAX]:
                self._list(row, result.error)
        return aside, invalid, result

    def _note_refusal(self, row: Row, error: RequestError) -> None:
        self._first_refusal = self._first_refusal or error
        if is_forbidden(error):
            self._forbidden[row[0]] = error
        if not is_moot(error):
            self.refused.add(topic(row))
        self._list(row, error)

    def _list(self, row: Row, error: RequestError) -> None:
        if len(self.kept) < KEPT_LISTED_MAX:
            self.kept[row] = failure(row, error)
