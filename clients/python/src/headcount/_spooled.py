"""The rounds of a client with a spool.

Invariant: only settlements are in memory alone, and only while the spool cannot take them.
"""

from __future__ import annotations

import contextlib
import logging
import os
import time
from collections.abc import Callable

from . import _sigterm
from ._default_spool import DefaultSpool
from ._delivery import persist
from ._log import log
from ._pass import REFUSED_RETRY_S, Pass
from ._rescue import Rescue
from ._rounds import NEVER, Outcome
from ._rows import Concern, Row, Topic, topic
from ._sender import OVERFLOW_SETTLEMENTS_MAX, Batching, Sender
from ._spool import CLAIM_S, REFUSED, Spool
from ._transport import Transport, iter_backoffs
from ._types import DeliveryError, Failure, HeadcountError, RequestError, SpoolError

# The most readings of the spool of which spends know. This bounds memory in an outage.
INDEXED_READINGS_MAX = 100_000
# With more topics in the spool, every read waits for it.
TOPICS_MAX = 100_000


class SpoolSender(Sender):
    def __init__(self, transport: Transport, batching: Batching, default: DefaultSpool, spool: Spool) -> None:
        self._spool = spool
        super().__init__(transport, batching, default, spool.folder)

    def reset(self) -> None:
        super().reset()
        self._spool.reset()
        self._added = 0
        # Settlements that the spool could not take. The journal has a copy, if the default spool has space.
        self._overflow: set[Row] = set()
        # The topics that may be in the spool, each with the latest round that may lack its items. None is any topic.
        self._topics: dict[Topic | None, int] = {}
        self._refused_due = 0.0
        self._is_recovering = False

    def offer(self, row: Row) -> bool:
        if self._closed or self._pid != os.getpid():
            self.check_open()
        self._spool.add(row)
        self._note_added(row)
        self.wake()
        return True

    def wake(self) -> None:
        if not (_sigterm.is_covered or _sigterm.cover()):
            _sigterm.halt_if_dying()
        # At exit the caller would do the sending, and must not wait for an outage with each item.
        if self._thread is None and not (self._is_exiting and self._paused_until and not self._overflow):
            self._start()

    def save(self) -> None:
        """Every item is written as it is taken."""

    def rescue(self, settlements: list[Row]) -> Rescue:
        rows = list(self._overflow)
        for row in settlements:
            try:
                self._spool.add(row)
            except SpoolError:
                rows.append(row)
        rescue = Rescue(self._transport, self.batch_size, self._default, rows, self._journal)
        if settlements or not self.is_finished():
            rescue.deliver_spool, rescue.sync_spool = self._deliver_until, self._spool.sync
        return rescue

    def _store_settlement(self, row: Row) -> bool:
        try:
            self._spool.add(row)
        except SpoolError as error:
            if not self._store_overflow(row, error):
                return False
        self._note_added(row)
        return True

    def _note_added(self, row: Row) -> None:
        with self._lock:
            self._transport.undelivered.add(row, INDEXED_READINGS_MAX)
            self._topics[topic(row) if len(self._topics) < TOPICS_MAX else None] = self._rounds_begun
            self._added += 1
            self._schedule(self._added)

    def _store_overflow(self, row: Row, cause: SpoolError) -> bool:
        try:
            with self._lock:
                if len(self._overflow) >= OVERFLOW_SETTLEMENTS_MAX:
                    return False
                self._overflow.add(row)
                self._journal.add(row)
        except SpoolError as error:
            self._spool_log.warn(f"settlements wait in memory, where a crash loses them: {cause}; {error}")
        return True

    def _keep_overflow(self, keeps: Callable[[Row], bool]) -> None:
        with self._lock:
            self._overflow = set(filter(keeps, self._overflow.copy()))
            try:
                self._journal.replace(list(self._overflow))
            except SpoolError:
                self._journal.clear()

    def _has_items(self) -> bool:
        return True

    def _holds(self, concerns: Concern) -> bool:
        return any(it is None or concerns(it) for it in list(self._topics))

    def _discard(self, tenant: str) -> None:
        self._keep_overflow(lambda row: row[0] != tenant)
        with self._spool.explained():
            self._spool.discard(tenant)

    def _has_leftovers(self) -> bool:
        # The next `add` or flush reports a folder that cannot be read.
        with contextlib.suppress(OSError):
            self._is_recovering = not self._closed and bool(self._spool.ages())
        if self._is_recovering:
            with self._lock:
                self._topics[None] = self._rounds_begun
        return self._is_recovering

    def _needs_round(self) -> bool:
        return True

    def _take(self) -> Callable[[], Outcome]:
        self._added = 0
        # The client that a restart replaces may have named a file a moment ago.
        claim_s = 0 if self._flushes or self._is_exiting or self._is_recovering else CLAIM_S
        self._is_recovering = False
        with_refused = bool(self._flushes) or time.monotonic() >= self._refused_due
        overflow = list(self._overflow)
        serial = self._transport.undelivered.serial
        return lambda: self._deliver(overflow, serial, claim_s, with_refused)

    def _deliver(self, overflow: list[Row], serial: int, claim_s: float, with_refused: bool) -> Outcome:
        spool = self._spool
        this = Pass(spool, self._transport, self.batch_size, lambda it: self._give_up(it, self._max_pending))
        error: HeadcountError | None = None
        due = 0.0
        try:
            self._send_overflow(overflow)
            this.run(claim_s, with_refused)
            if with_refused:
                self._refused_due = time.monotonic() + REFUSED_RETRY_S
            with spool.explained():
                due = self._refused_due if spool.has_refused() else NEVER
                # Their client may die before it has delivered them.
                if any(map(spool.sealed, REFUSED)):
                    due = min(due, time.monotonic() + CLAIM_S)
                else:
                    # Another client of the spool may have got the receipts.
                    self._transport.undelivered.remove_up_to(serial)
                    if with_refused or not spool.has_refused():
                        self._forget_topics(this.refused)
            if not self._is_exiting:
                self.heir.look_now_and_then()
        except HeadcountError as stop:
            error = stop.with_traceback(None)
        except Exception as unforeseen:  # Callers wait for this round, whatever went wrong.
            error = SpoolError(repr(unforeseen))
        note = this.note()
        if error:
            note = f"items are not delivered yet, but kept in the spool {spool.folder} and retried: {error}"
            try:
                spool.sync()
            except OSError as cause:
                note += f". They may not survive a power failure: {cause}"
        is_last = self._closed and not self._overflow
        return Outcome(error, list(this.kept.values()), note, this.refused, NEVER if is_last else due)

    def _forget_topics(self, refused: set[Topic]) -> None:
        """End a round that has tried every file."""
        with self._lock:
            newer = {it: round for it, round in list(self._topics.items()) if round == self._rounds_begun}
            self._topics = {**dict.fromkeys(refused, 0), **newer}

    def _send_overflow(self, rows: list[Row]) -> None:
        """Raise if settlements stay for a retry."""
        if not rows:
            return
        pid, is_last = os.getpid(), self._closed or self._is_exiting
        result = persist(self._transport, rows, self.batch_size, self._last_retry() if is_last else 0)
        if os.getpid() != pid:
            raise SpoolError("this round is the parent's")
        self._take_verdicts(result.refused, self._max_pending)
        if done := set(rows).difference(result.unsent):
            self._keep_overflow(lambda row: row not in done)
        if result.error and is_last:
            left = set(self._overflow)
            self._hand_over(list(left), result.error)
            self._keep_overflow(lambda row: row not in left)
        elif result.error:
            raise result.error

    def _deliver_until(self, transport: Transport, until: float) -> None:
        def log_invalid(failures: list[Failure]) -> None:
            if failures:
                log(logging.ERROR, DeliveryError(failures), failures=failures)

        for backoff in iter_backoffs():
            try:
                return Pass(self._spool, transport, self.batch_size, log_invalid).run(with_refused=False)
            except HeadcountError as error:
                resume_at = max(time.monotonic() + backoff, transport.ready_at())
                if not (isinstance(error, RequestError) and error.retryable) or resume_at > until:
                    return log(logging.WARNING, f"items are kept in the spool {self._spool.folder}: {error}")
            time.sleep(max(0, resume_at - time.monotonic()))
