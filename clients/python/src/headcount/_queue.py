"""The items of a client without a spool of its own, which wait in memory.

Where the process could end without a handler or an exit hook of ours, the journal has a copy of each.

Invariant: an item leaves the queue only with the service's verdict on it, or for the default spool. At most
`max_pending` items are unacknowledged, apart from settlements.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator

from . import _sigterm, _uwsgi
from ._deadline import Deadline
from ._default_spool import DefaultSpool
from ._delivery import Result, fail, failure, persist
from ._log import Throttle
from ._pass import KEPT_LISTED_MAX
from ._rescue import Rescue
from ._rounds import Condition, Outcome
from ._rows import Concern, Row, topic
from ._sender import OVERFLOW_SETTLEMENTS_MAX, Batching, Sender
from ._transport import Transport
from ._types import DeliveryError, RequestError, SpoolError

# How long `add` waits for room while no delivery has failed, even if `retry_for` is shorter.
ROOM_WAIT_MIN_S = 5
# How long the journal is left alone after it could not be written.
JOURNAL_RETRY_S = 1


class Queue(Sender):
    def __init__(self, transport: Transport, batching: Batching, default: DefaultSpool, block: bool) -> None:
        self._handover = _uwsgi.Handover()
        # The first `_in_flight` belong to the running round. It is one list, so that a copy needs no lock.
        self._rows: list[Row] = []
        self._block = block
        self._inherited_in = os.getpid()
        super().__init__(transport, batching, default, None)

    def reset(self) -> None:
        super().reset()
        if not self._handover.take():
            self._rows = []
        self._in_flight = 0
        # The tenants that were erased while the running round had their items.
        self._erased: set[str] = set()
        # Whether the journal has every item. If so, it also gets each new one.
        self._is_saved = False
        self._save_at = 0.0

    def offer(self, row: Row) -> bool:
        if self._pid != os.getpid():
            self.notice_fork()
        with self._lock:
            if self._closed:
                self.check_open()
            if len(self._failures) >= self._max_pending:
                self._failures.append(failure(row, RequestError("not sent, after too many failures")))
                self._report(None, None)
            if len(self._rows) >= self._max_pending:
                return False
            self._append(row)
        self.wake()
        return True

    def wake(self) -> None:
        # After the item is in the queue: either the handler sees the item, or this thread sees the handler.
        if not _sigterm.is_covered:
            self._protect()
        # At exit the caller would do the sending, and must not wait for an outage with each item.
        if self._is_exiting and self._paused_until and self._is_saved:
            return
        if self._thread is None:
            self._start()
        # Nothing else would wait for this item.
        if self._is_exiting:
            self.drain()

    def save(self) -> None:
        if not self._is_saved and self._rows and time.monotonic() >= self._save_at and not _uwsgi.will_fork():
            self._rewrite_journal()

    def rescue(self, settlements: list[Row]) -> Rescue:
        return Rescue(self._transport, self.batch_size, self._default, self._rows + settlements, self._journal)

    def _protect(self) -> None:
        if not _sigterm.cover():
            _sigterm.halt_if_dying()
            self.save()
        # A worker may replace one that has left items.
        if self._inherited_in != self._pid:
            self._inherited_in = self._pid
            self.heir.resume()

    def _append(self, row: Row) -> None:
        """The lock is held."""
        self._rows.append(row)
        self._transport.undelivered.add(row)
        self._schedule(len(self._rows) - self._in_flight)
        if self._is_saved:
            try:
                self._journal.add(row)
            except SpoolError:
                # `wake` tries again, and logs the cause.
                self._is_saved = False

    def _rewrite_journal(self) -> bool:
        try:
            with self._lock:
                self._is_saved = False
                # Until no signal handler has added an item meanwhile.
                count = -1
                while count != len(self._rows):
                    count = len(self._rows)
                    self._journal.replace(self._rows[:count])
                self._is_saved = count > 0
            return True
        except SpoolError as error:
            self._save_at = time.monotonic() + JOURNAL_RETRY_S
            if os.name == "posix":
                self._spool_log.warn(f"items wait only in memory, where the end of the process may lose them: {error}")
            return False

    def _store_settlement(self, row: Row) -> bool:
        with self._lock:
            if len(self._rows) >= self._max_pending + OVERFLOW_SETTLEMENTS_MAX:
                return False
            self._append(row)
            return True

    def _has_items(self) -> bool:
        return bool(self._rows)

    def _holds(self, concerns: Concern) -> bool:
        return any(map(concerns, map(topic, list(self._rows))))

    def _discard(self, tenant: str) -> None:
        with self._lock:
            self._in_flight = sum(row[0] != tenant for row in self._rows[: self._in_flight])
            self._rows = [row for row in self._rows if row[0] != tenant]
            self._erased.add(tenant)
        if self._journal.has_files() and not self._rewrite_journal():
            with self._lock:
                self._is_saved = False
                self._journal.clear()

    def _waits_for_room(self, row: Row) -> Iterator[tuple[Condition, Deadline]]:
        def has_room() -> bool:
            return len(self._rows) < self._max_pending

        def is_failing() -> bool:
            return self._paused_until > 0

        retries, patience = Deadline(self._transport.retry_for), Deadline(ROOM_WAIT_MIN_S)
        while not self.offer(row):
            if self._block and not retries.is_within(0):
                yield has_room, retries
            elif self._block and not (patience.is_within(0) or is_failing()):
                yield (lambda: has_room() or is_failing()), patience
            else:
                error = RequestError("not sent, because the queue is full; add it later, or raise max_pending")
                raise DeliveryError([failure(row, error)])

    def _has_leftovers(self) -> bool:
        with self._lock:
            if _uwsgi.will_fork() and self._handover.is_taken():
                self._rows, self._in_flight = [], 0
            return bool(self._rows)

    def _needs_round(self) -> bool:
        return bool(self._rows)

    def _take(self) -> Callable[[], Outcome]:
        rows = list(self._rows)
        self._in_flight = len(rows)
        self._erased.clear()
        is_last = self._closed or self._is_exiting
        return lambda: self._deliver(rows, is_last)

    def _deliver(self, rows: list[Row], is_last: bool) -> Outcome:
        pid = os.getpid()
        # Whoever waits for the last round may lose patience, and kill the process.
        until, on_retry = (self._last_retry(), self.save) if is_last else (0, None)
        result = persist(self._transport, rows, self.batch_size, until, on_retry)
        if os.getpid() != pid:
            return Outcome()
        kept = self._settle(result)
        if not (kept and (error := result.error)):
            if not is_last:
                self.heir.look_now_and_then()
            return Outcome()
        if is_last:
            return self._leave(error)
        if not _sigterm.cover():
            self.save()
        note = f"{len(kept)} item(s) not delivered yet, but kept in memory and retried: {error}"
        return Outcome(error, fail(kept[:KEPT_LISTED_MAX], error), note, due=0)

    def _settle(self, result: Result) -> list[Row]:
        """Take the items that have a verdict out of the queue, and return the round's other items."""
        self._take_verdicts(result.refused)
        with self._lock:
            kept = [row for row in result.unsent if row[0] not in self._erased]
            has_shrunk = len(kept) < self._in_flight
            self._rows[: self._in_flight] = kept
            self._in_flight = 0
        if has_shrunk and self._journal.has_files():
            self._rewrite_journal()
        return kept

    def _leave(self, error: RequestError) -> Outcome:
        """End the last round, which has left items."""
        if not self._closed and (self._is_saved or self._rewrite_journal()):
            # Handlers of `atexit` may still add and flush.
            self._journal.sync()
            note = self._journal.note(len(self._rows), error)
            # This line must not be left out for an earlier one about the outage.
            self._kept_log = Throttle()
            return Outcome(error, fail(self._rows[:KEPT_LISTED_MAX], error), note)
        with self._lock:
            rows, self._is_saved = list(self._rows), False
        self._hand_over(rows, error)
        with self._lock:
            del self._rows[: len(rows)]
        return Outcome()
