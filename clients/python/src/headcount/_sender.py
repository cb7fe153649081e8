"""What a client does with the items that it is given, and what it tells the caller about them.

Subclasses hold the items, in memory or in a spool.

Invariant: an item that is given up is logged, and raised by the next flush or by a read whose answer lacks it. If it
may pass later, it stays in the default spool until then.
"""

from __future__ import annotations

import contextlib
import logging
import math
import time
from abc import abstractmethod
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ._deadline import Deadline
from ._default_spool import DefaultSpool
from ._delivery import fail, failure, is_moot, may_pass_later
from ._heir import Heir
from ._journal import Journal
from ._log import Throttle, log
from ._pass import KEPT_LISTED_MAX
from ._rescue import Rescue
from ._rounds import NEVER, Condition, Outcome, Rounds
from ._rows import Concern, Row, topic
from ._transport import Transport
from ._types import DeadlineError, DeliveryError, Failure, KeptError, RequestError, SpoolError

# A longer `max_age` counts as this, so that a round is always due at some time.
AGE_MAX_S = 365 * 86400
# Settlements cannot wait for space, so this many may stay in memory beyond a full queue or spool.
OVERFLOW_SETTLEMENTS_MAX = 100_000


class Batching(NamedTuple):
    batch_size: int
    max_age: float
    max_pending: int


class _Report(NamedTuple):
    """What a flush or a read has collected."""

    given_up: list[Failure]
    # The items that `close` has left in the default spool.
    handed_over: Outcome | None


class Sender(Rounds):
    def __init__(self, transport: Transport, batching: Batching, default: DefaultSpool, folder: str | None) -> None:
        self.batch_size = min(batching.batch_size, batching.max_pending)
        self._max_age = min(batching.max_age, AGE_MAX_S)
        self._max_pending = batching.max_pending
        self._default = default
        self.heir = Heir(transport, self.batch_size, default, folder)
        # For the items that wait in memory, and for those in `_refused`.
        self._journal = Journal(default)
        self._refused_journal = Journal(default, is_refused=True)
        super().__init__(transport)

    def reset(self) -> None:
        super().reset()
        self._journal.release()
        self._refused_journal.release()
        self._failures: list[Failure] = []
        # The items of `_failures` that may pass later.
        self._refused: list[Row] = []
        self._handed_over: Outcome | None = None
        self._last_report: _Report | None = None
        self._retry_end = NEVER
        self._spool_log = Throttle()

    @abstractmethod
    def offer(self, row: Row) -> bool:
        """Take an item, or return False if it must wait for room."""

    @abstractmethod
    def wake(self) -> None:
        """Make sure that the items taken so far get their round."""

    @abstractmethod
    def save(self) -> None:
        """Make the items taken so far survive the process, or log why not."""

    @abstractmethod
    def rescue(self, settlements: list[Row]) -> Rescue:
        """Prepare the delivery of all items and these settlements, without waiting for a lock."""

    @abstractmethod
    def _store_settlement(self, row: Row) -> bool:
        """Return False if there is no space even for a settlement."""

    @abstractmethod
    def _has_items(self) -> bool:
        """Return whether items may be waiting."""

    @abstractmethod
    def _holds(self, concerns: Concern) -> bool:
        """Return whether items may be waiting on which a read depends."""

    @abstractmethod
    def _discard(self, tenant: str) -> None:
        """Forget a tenant's waiting items."""

    def _waits_for_room(self, row: Row) -> Iterator[tuple[Condition, Deadline]]:
        """Yield what to wait for, until the item is taken. Raise if it is not."""
        yield from ()

    def offer_when_room(self, row: Row) -> None:
        for is_over, deadline in self._waits_for_room(row):
            with contextlib.suppress(DeadlineError):
                self.wait(is_over, deadline)

    async def aoffer_when_room(self, row: Row) -> None:
        for is_over, deadline in self._waits_for_room(row):
            with contextlib.suppress(DeadlineError):
                await deadline.bound(self.async_wait(is_over, deadline))

    def queue_settlement(self, row: Row) -> None:
        """Take a settlement without waiting or raising, even if the client is full or closed. Call `wake` next."""
        if not self._store_settlement(row):
            error = RequestError("not sent, because too many settlements are undelivered")
            self._give_up([failure(row, error)], self._max_pending)

    def keeps_items(self) -> bool:
        return self._has_items() or bool(self._refused) or bool(self._default.existing())

    def discard(self, tenant: str) -> None:
        """Forget the kept items of a tenant that is erased."""
        self._transport.undelivered.discard(tenant)
        self._discard(tenant)
        with self._lock:
            self._keep_refused([row for row in self._refused if row[0] != tenant])
        self.heir.discard(tenant)

    def flush(self, is_last: bool = False) -> None:
        self.notice_fork()
        known = self._last_report
        left = self.drain()
        if self._is_through(left):
            self.heir.drain()
        self._report_all(known, left, is_last)

    async def aflush(self, is_last: bool = False) -> None:
        self.notice_fork()
        known = self._last_report
        left = await self.adrain()
        if self._is_through(left):
            await self.heir.adrain()
        self._report_all(known, left, is_last)

    def flush_for_read(self, concerns: Concern, deadline: Deadline) -> None:
        """A backlog of other tenants or clients must not use up a deadline, or delay every read."""
        deadline.cap()
        known, left = self._last_report, None
        if self._holds(concerns):
            left = self.drain(deadline)
        elif self._has_time_for_others(deadline):
            left = self.drain(retry_for=0)
        self._report_to_read(known, left, concerns)
        if not deadline.is_set:
            self.heir.notice_fork()
            self.heir.wait(self.heir.is_past_first_round)

    async def aflush_for_read(self, concerns: Concern, deadline: Deadline) -> None:
        deadline.cap()
        known, left = self._last_report, None
        if self._holds(concerns):
            left = await self.adrain(deadline)
        elif self._has_time_for_others(deadline):
            left = await self.adrain(retry_for=0)
        self._report_to_read(known, left, concerns)
        if not deadline.is_set:
            self.heir.notice_fork()
            await self.heir.async_wait(self.heir.is_past_first_round)

    def check_open(self) -> None:
        self.notice_fork()
        if self._closed:
            raise RuntimeError("the client is closed")

    def close(self) -> None:
        self.notice_fork()
        self._last_retry()
        super().close()
        self.heir.close()

    def is_finished(self) -> bool:
        return self._closed and self._thread is None and self._due == NEVER

    def _is_through(self, left: Outcome | None) -> bool:
        """Return whether inherited items are worth an attempt, after a round of this client's items."""
        return not (self._handed_over or (left and left.error))

    def _has_time_for_others(self, deadline: Deadline) -> bool:
        """Return whether a read waits for one attempt at items on which it may not depend."""
        return not (deadline.is_set or self._paused_until)

    def _last_retry(self) -> float:
        """Return until when items are retried, now that the client or the process ends."""
        self._retry_end = min(self._retry_end, time.monotonic() + self._transport.retry_for)
        return self._retry_end

    def _schedule(self, waiting: int) -> None:
        """Make a round due for this many items. The lock is held."""
        if waiting >= self.batch_size:
            due = 0.0
        elif self._due == NEVER or waiting == 1:
            due = time.monotonic() + self._max_age
        else:
            return
        if due < self._due:
            self._due = due
            self._changed.notify_all()

    def _give_up(self, failures: list[Failure], listed_max: float = math.inf, refused: Sequence[Row] = ()) -> None:
        """Hand items to the next flush. They are logged too, because there may never be one."""
        if not failures:
            return
        log(logging.ERROR, DeliveryError(failures), failures=failures)
        try:
            with self._lock:
                if len(self._failures) < listed_max:
                    self._failures += failures
                    self._refused += refused
                    self._refused_journal.extend(refused)
        except SpoolError as error:
            self._spool_log.warn(f"refused items are lost unless a flush collects them: {error}")

    def _take_verdicts(self, verdicts: list[tuple[Row, RequestError]], listed_max: float = math.inf) -> None:
        """Give up items from memory that were refused one by one."""
        refused = [row for row, error in verdicts if may_pass_later(row, error)]
        self._give_up([failure(*it) for it in verdicts], listed_max, refused)

    def _hand_over(self, rows: list[Row], error: RequestError) -> None:
        """Leave items from memory to the next client. If that fails, the caller gets them back."""
        try:
            with self._lock:
                self._journal.replace(rows)
        except SpoolError as cause:
            log(logging.ERROR, f"{len(rows)} item(s) are lost, because they cannot be spooled: {cause}")
            self._give_up(fail(rows, error))
        else:
            self._journal.sync()
            failures, note = fail(rows[:KEPT_LISTED_MAX], error), self._journal.note(len(rows), error)
            log(logging.WARNING, note)
            self._handed_over = Outcome(error, failures, note)
        self._journal.release()

    def _collect(self) -> _Report:
        """The lock is held."""
        handed_over = self._handed_over
        # A closed client cannot take refused items again, so they stay in the spool.
        if self._closed and self._refused_journal.has_files():
            error = next(it.error for it in self._failures if it.item[:2] == self._refused[0][:2])
            note = self._refused_journal.note(len(self._refused), error)
            earlier = handed_over or Outcome(error)
            handed_over = earlier._replace(note=f"{earlier.note}. {note}" if handed_over else note)
            self._refused_journal.release()
        self._refused_journal.clear()
        report = _Report(self._failures, handed_over)
        self._failures, self._refused, self._handed_over = [], [], None
        return report

    def _keep_refused(self, rows: list[Row]) -> None:
        """The lock is held."""
        self._refused = rows
        try:
            self._refused_journal.replace(rows)
        except SpoolError:
            self._refused_journal.clear()

    def _report(self, known: _Report | None, left: Outcome | None) -> None:
        with self._lock:
            if self._failures or self._handed_over:
                self._last_report = self._collect()
            report = self._report_since(known)
        _raise(report.given_up, report.handed_over or left)

    def _report_to_read(self, known: _Report | None, left: Outcome | None, concerns: Concern) -> None:
        """Raise what the answer of a read would lack, and leave the other failures to a flush."""

        def is_lacking(it: Failure) -> bool:
            return concerns((it.item.tenant, it.reading is not None)) and not is_moot(it.error)

        with self._lock:
            if taken := list(filter(is_lacking, self._failures)):
                self._last_report = _Report(taken, None)
                self._failures = [it for it in self._failures if not is_lacking(it)]
                names = {it.item[:2] for it in taken}
                self._keep_refused([row for row in self._refused if not (row[:2] in names and concerns(topic(row)))])
            report = self._report_since(known)
            handed_over = report.handed_over or self._handed_over
        is_kept = left and (any(map(concerns, left.refused)) or (left.error and self._holds(concerns)))
        _raise(list(filter(is_lacking, report.given_up)), handed_over or (left if is_kept else None))

    def _report_since(self, known: _Report | None) -> _Report:
        """A concurrent call may have collected this caller's failures."""
        return self._last_report if self._last_report and self._last_report is not known else _Report([], None)

    def _report_all(self, known: _Report | None, left: Outcome | None, is_last: bool) -> None:
        """Undelivered items come first. Conflicts wait for the next flush, or without one become the cause."""
        try:
            self._report(known, left)
        except DeliveryError as error:
            if is_last and (conflicts := self._transport.conflicts.collect()):
                conflicts.__context__, error.__cause__ = error.__cause__, conflicts
            raise
        finally:
            if is_last:
                self._default.remove_empty()
        if conflicts := self._transport.conflicts.collect():
            raise conflicts


def _raise(given_up: list[Failure], left: Outcome | None) -> None:
    if left and left.note:
        note = f"{left.note}. Refused: {DeliveryError(given_up)}" if given_up else left.note
        raise KeptError([*given_up, *left.kept], note) from left.error
    if given_up:
        raise DeliveryError(given_up)
