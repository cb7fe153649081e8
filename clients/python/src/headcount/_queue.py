"""The items of a client without a spool, which wait in memory.

Invariant: at most `max_pending` items are unacknowledged, apart from settlements. An item that is given up is logged
and raised.
"""

from __future__ import annotations

import os
from collections.abc import Callable

from . import _uwsgi
from ._delivery import Result, Row, deliver, fail, failure
from ._sender import KEPT_LISTED_MAX, OVERFLOW_SETTLEMENTS_MAX, Condition, Outcome, Sender
from ._transport import Transport
from ._types import DeliveryError, RequestError


class Queue(Sender):
    def __init__(
        self, transport: Transport, batch_size: int, max_age: float, max_pending: int, keep_trying: bool, block: bool
    ) -> None:
        self._handover = _uwsgi.Handover()
        self._rows: list[Row] = []
        super().__init__(transport, batch_size, max_age, max_pending)
        self.keeps = keep_trying
        self._block = block

    def reset(self) -> None:
        super().reset()
        if not self._handover.take():
            self._rows = []
        self._in_flight = 0
        # The tenants that were erased while the running round had their items.
        self._erased: set[str] = set()

    def offer(self, row: Row) -> Condition | None:
        if self._pid != os.getpid():
            self.notice_fork()
        with self._lock:
            if self._closed:
                self.check_open()
            if len(self._failures) >= self._max_pending:
                self._failures.append(failure(row, RequestError("not sent, after too many failures")))
                self._report(None, None)
            if self._in_flight + len(self._rows) >= self._max_pending:
                return self._refuse_or_wait(row)
            self._rows.append(row)
            self._schedule(len(self._rows))
        self.wake()
        return None

    def wake(self) -> None:
        if self._thread is None:
            self._start()
        # Nothing else would wait for this item.
        if self._is_exiting:
            self.drain()

    def _store_settlement(self, row: Row) -> bool:
        with self._lock:
            if self._in_flight + len(self._rows) >= self._max_pending + OVERFLOW_SETTLEMENTS_MAX:
                return False
            self._rows.append(row)
            self._schedule(len(self._rows))
            return True

    def discard(self, tenant: str) -> None:
        with self._lock:
            self._rows = [row for row in self._rows if row[0] != tenant]
            self._erased.add(tenant)

    def _refuse_or_wait(self, row: Row) -> Condition:
        if not self._block:
            error = RequestError("not sent, because the queue is full; add it later, or raise max_pending")
            raise DeliveryError([failure(row, error)])
        return lambda: self._in_flight + len(self._rows) < self._max_pending

    def _has_leftovers(self) -> bool:
        with self._lock:
            if _uwsgi.will_fork() and self._handover.is_taken():
                self._rows = []
            return bool(self._rows)

    def _needs_round(self) -> bool:
        return bool(self._rows or (self.keeps and self._in_flight))

    def _take(self) -> Callable[[], Outcome]:
        rows, self._rows = self._rows, []
        self._in_flight = len(rows)
        self._erased.clear()
        # `close`, the exit and an `add` at a full queue wait for this round, so it must come to an end.
        is_awaited = self._closed or self._is_exiting or (self._block and len(rows) >= self._max_pending)
        return lambda: self._deliver(rows, once=self.keeps and not is_awaited)

    def _deliver(self, rows: list[Row], once: bool) -> Outcome:
        pid = os.getpid()
        try:
            result = deliver(self._transport, rows, self.batch_size, once=once)
        except Exception as unforeseen:  # Callers wait for these items, whatever went wrong.
            result = Result([], rows, RequestError(repr(unforeseen)))
        if os.getpid() != pid:
            return Outcome()
        error = result.error
        if not (once and error and (error.retryable or error.foreign)):
            self._give_up(result.failures())
            self._in_flight = 0
            return Outcome()
        self._give_up([failure(*it) for it in result.refused])
        with self._lock:
            kept = [row for row in result.unsent if row[0] not in self._erased]
            self._rows[:0] = kept
            self._in_flight = 0
        note = f"{len(kept)} item(s) not delivered yet, but kept in memory and retried: {error}"
        return Outcome(error, fail(kept[:KEPT_LISTED_MAX], error), note, due=0)
