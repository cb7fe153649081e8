"""The last delivery of one client, after a SIGTERM that ends the process.

It has its own connections, and takes none of the client's locks: their holders may never run again.

Invariant: `keep` spools every item that `deliver` has not settled, also while a request hangs.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable

from ._default_spool import DefaultSpool
from ._delivery import fail, failure, may_pass_later, persist
from ._journal import Journal
from ._log import log
from ._rows import Row
from ._transport import Transport
from ._types import DeliveryError, RequestError, SpoolError


class Rescue:
    def __init__(
        self, transport: Transport, batch_size: int, default: DefaultSpool, rows: list[Row], replaces: Journal
    ) -> None:
        """`replaces` is a journal of which `rows` has every undelivered item."""
        self._transport = transport.sibling()
        self._transport.conflicts = transport.conflicts
        self._batch_size = batch_size
        self._default = default
        self._replaced = replaces
        self._rows = rows
        self._refused: list[Row] = []
        self._error = RequestError("no response before the process ended")
        # For a client with its own spool: delivers it until a time, and makes the rest durable.
        self.deliver_spool: Callable[[Transport, float], None] = lambda *_: None
        self.sync_spool: Callable[[], None] = lambda: None

    def deliver(self, until: float) -> None:
        while batch := self._rows[: self._batch_size]:
            result = persist(self._transport, batch, self._batch_size, until)
            self._refused += [row for row, error in result.refused if may_pass_later(row, error)]
            self._rows = result.unsent + self._rows[len(batch) :]
            if failures := [failure(*it) for it in result.refused]:
                log(logging.ERROR, DeliveryError(failures), failures=failures)
            if result.error:
                self._error = result.error
                return
        self.deliver_spool(self._transport, until)

    def keep(self) -> None:
        rows, refused = self._rows, list(self._refused)
        waiting = Journal(self._default)
        try:
            for journal, its_rows in (waiting, rows), (Journal(self._default, is_refused=True), refused):
                journal.replace(its_rows)
                journal.sync()
        except SpoolError as cause:
            failures = fail(rows + refused, self._error)
            log(logging.ERROR, f"lost at SIGTERM: {DeliveryError(failures)}; {cause}", failures=failures)
        else:
            self._replaced.clear()
            if rows:
                log(logging.WARNING, waiting.note(len(rows), self._error))
        with contextlib.suppress(OSError):
            self.sync_spool()
