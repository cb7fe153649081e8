"""The rounds of a client with a spool.

Invariant: an item leaves the spool only if the service has acknowledged it or has called it invalid, and no wrong
clock explains that. Each attempt reads the files again, so what an erasure has discarded is not retried from memory.
"""

from __future__ import annotations

import contextlib
import os
import random
import time
from collections.abc import Callable

from ._clock import is_service_behind
from ._delivery import Result, Row, Sieve, deliver, failure
from ._sender import KEPT_LISTED_MAX, NEVER, OVERFLOW_SETTLEMENTS_MAX, Outcome, Sender
from ._settlements import Settlement
from ._spool import CLAIM_S, REFUSED, Content, Kind, Spool
from ._transport import Transport
from ._types import Failure, HeadcountError, RequestError, SpoolError

# How often refused items are tried again, unless somebody flushes.
REFUSED_RETRY_S = 60


class SpoolSender(Sender):
    keeps = True

    def __init__(self, transport: Transport, batch_size: int, max_age: float, max_pending: int, spool: Spool) -> None:
        self._spool = spool
        super().__init__(transport, batch_size, max_age, max_pending)

    def reset(self) -> None:
        super().reset()
        self._spool.reset()
        self._added = 0
        # Settlements that the spool could not take. Each stays here until it is acknowledged or given up.
        self._overflow: set[Row] = set()
        self._refused_due = 0.0
        self._is_recovering = False

    def offer(self, row: Row) -> None:
        if self._closed or self._pid != os.getpid():
            self.check_open()
        self._spool.add(row)
        with self._lock:
            self._added += 1
            self._schedule(self._added)
        self.wake()

    def wake(self) -> None:
        # At exit the caller would do the sending, and must not wait for an outage with each item.
        if self._thread is None and not (self._is_exiting and self._paused_until and not self._overflow):
            self._start()

    def _store_settlement(self, row: Row) -> bool:
        overflow = []
        try:
            self._spool.add(row)
        except SpoolError as error:
            self._kept_log.warn(f"settlements wait in memory, where a crash loses them: {error}")
            overflow.append(row)
        with self._lock:
            if len(self._overflow) + len(overflow) > OVERFLOW_SETTLEMENTS_MAX:
                return False
            self._overflow.update(overflow)
            self._added += 1
            self._schedule(self._added)
            return True

    def discard(self, tenant: str) -> None:
        with self._lock:
            self._overflow = {row for row in self._overflow.copy() if row[0] != tenant}
        with self._spool.explained():
            self._spool.discard(tenant)

    def _has_leftovers(self) -> bool:
        # The next `add` or flush reports a folder that cannot be read.
        with contextlib.suppress(OSError):
            self._is_recovering = not self._closed and bool(self._spool.ages())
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
        settlements = self._transport.settlements.queued()
        return lambda: self._deliver(overflow, settlements, claim_s, with_refused)

    def _deliver(
        self, overflow: list[Row], settlements: list[Settlement], claim_s: float, with_refused: bool
    ) -> Outcome:
        spool = self._spool
        this = _Round(spool, self._post, lambda failures: self._give_up(failures, self._max_pending))
        error: HeadcountError | None = None
        due = 0.0
        try:
            self._send_overflow(overflow)
            with spool.explained():
                spool.bind()
                spool.sweep()
                for kind in REFUSED:
                    this.send_added(kind, claim_s)
                if with_refused:
                    for kind in REFUSED.values():
                        this.send_refused(kind)
                    self._refused_due = time.monotonic() + REFUSED_RETRY_S
                due = self._refused_due if spool.has_refused() else NEVER
                # Their client may die before it has delivered them.
                if any(map(spool.sealed, REFUSED)):
                    due = min(due, time.monotonic() + CLAIM_S)
                elif with_refused or due == NEVER:
                    # Another client of the spool may have got the receipts.
                    self._transport.settlements.remove(it for it in settlements if it.row[0] not in this.refused)
        except HeadcountError as stop:
            error = stop.with_traceback(None)
        except Exception as unforeseen:  # Callers wait for this round, whatever went wrong.
            error = SpoolError(repr(unforeseen))
        note = ""
        if error:
            note = f"items are not delivered yet, but kept in the spool {spool.folder} and retried: {error}"
            try:
                spool.sync()
            except OSError as cause:
                note += f". They may not survive a power failure: {cause}"
        elif this.refused:
            note = (
                f"items of {len(this.refused)} tenant(s) are refused, but kept in the spool {spool.folder} and retried "
                f"(deleting its files refused.* gives them up): {next(iter(this.refused.values()))}"
            )
        is_last = self._closed and not self._overflow
        return Outcome(error, list(this.kept.values()), note, this.refused, NEVER if is_last else due)

    def _send_overflow(self, rows: list[Row]) -> None:
        """Raise if settlements stay for a retry. The sieve keeps a firewall's refusal from blocking the spool."""
        # Memory does not outlast `close` or the exit, so their round retries for `retry_for` and then gives up.
        once = not (self._closed or self._is_exiting)
        try:
            result = deliver(self._transport, rows, self.batch_size, once=once, sieve=Sieve(self._transport))
        except Exception as unforeseen:  # The last round must end, whatever went wrong.
            result = Result([], rows, RequestError(repr(unforeseen)))
        done = set(rows).difference(result.unsent if once else ())
        with self._lock:
            self._overflow -= done
        self._give_up([failure(*it) for it in result.refused] if once else result.failures(), self._max_pending)
        if once and result.error:
            raise result.error

    def _post(self, rows: list[Row]) -> Result:
        return deliver(self._transport, rows, self.batch_size, once=True, sieve=Sieve(self._transport))


class _Round:
    """One pass over the files. It raises the first error that is no verdict on items."""

    def __init__(
        self, spool: Spool, post: Callable[[list[Row]], Result], give_up: Callable[[list[Failure]], None]
    ) -> None:
        self._spool = spool
        self._post = post
        self._give_up = give_up
        self._pid = os.getpid()
        self._tried: set[str] = set()
        self.kept: dict[Row, Failure] = {}
        self.refused: dict[str, RequestError] = {}

    def send_added(self, kind: Kind, claim_s: float) -> None:
        # The open file comes last, so that it fills up during an outage.
        self._send_sealed(kind, claim_s)
        self._spool.seal(kind)
        self._send_sealed(kind, claim_s)

    def send_refused(self, kind: Kind) -> None:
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
        result = self._post([row for row in rows if row[0] not in forbidden])
        if os.getpid() != self._pid:
            raise SpoolError("this round is the parent's")
        refused, invalid = [], []
        for row, error in result.refused + [(row, forbidden[row[0]]) for row in rows if row[0] in forbidden]:
            if error.status in (403, 404) or error.foreign or is_service_behind(row, error):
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
