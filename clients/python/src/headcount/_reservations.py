"""Reservations: an estimate is spent before a call, and replaced afterwards by the amounts that the call has noted.

Invariant: once a spend may count, every way out queues its settlement. Settling never awaits, so a cancellation cannot
interrupt it. Only the process that opened a reservation settles it.
"""

from __future__ import annotations

import contextlib
import os
import threading
import uuid
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timezone
from decimal import Context, Decimal

from . import _sigterm
from ._deadline import Deadline
from ._delivery import accept_receipt, post_request, reading_row
from ._readings import DIMENSIONS_MAX, VALUE_CHARS_MAX, Amounts, amounts
from ._rows import Row
from ._sender import Sender
from ._settlements import Settlement, could_fit
from ._spends import Spend
from ._transport import Json, Transport, is_rejection
from ._types import Amount, DeadlineError, Dimension, Limit, LimitExceeded, RequestError, SpendError, SpendResult

# The dimension by which a sweep finds open reservations.
RESERVED = "headcount_reserved"
# The estimate is revision 0 and a sweep is revision 1, so a late settlement replaces both.
SETTLEMENT_REVISION = 2
# The application's context may round. This one keeps far more digits than the service, and its results fit a reading.
EXACT = Context(prec=VALUE_CHARS_MAX // 2, Emin=-VALUE_CHARS_MAX, Emax=VALUE_CHARS_MAX, traps=[])
# The greatest amount that the service rounds to 0.
ZERO_MAX = Decimal("0.5e-12")
# The most settlements in one post of a refused call.
SETTLEMENTS_PER_POST_MAX = 1000


class Reservation:
    """The call inside a block of `reserve`. Any thread may note amounts.

    `id` and `time` are the reading's. A correction needs both, and revision 3.
    """

    def __init__(self, time: datetime, estimate: Amounts) -> None:
        self._id = str(uuid.uuid4())
        self._time = time
        self._dimensions = estimate.dimensions
        self._totals = {meter: Decimal(0) for meter, _ in estimate.values}
        self._unnoted = dict(estimate.values)
        self._settled: Settlement | None = None
        self._pid = os.getpid()
        # Reentrant, so that a signal handler can close the client.
        self._lock = threading.RLock()

    @property
    def id(self) -> str:
        return self._id

    @property
    def time(self) -> datetime:
        return self._time

    def add(self, values: Mapping[str, Amount | None]) -> None:
        """Add to the amounts that will be billed, also in meters without an estimate. None is skipped.

        Raises `TypeError` or `ValueError` for an invalid amount, and `RuntimeError` after the settlement.
        """
        self._note(values, adds=True)

    def set(self, values: Mapping[str, Amount | None]) -> None:
        """Replace the noted amounts of these meters, and keep the other meters. Raises as `add` does."""
        self._note(values, adds=False)

    def _note(self, values: Mapping[str, Amount | None], adds: bool) -> None:
        if self._pid != os.getpid():
            raise RuntimeError("the reservation belongs to the parent process; note its amounts there")
        with self._lock:
            if self._settled:
                raise RuntimeError("the reservation is settled; note amounts before its block or its client ends")
            if isinstance(values, Mapping) and all(it is None for it in values.values()):
                return
            totals = dict(self._totals)
            noted = dict(amounts(values, self._time, None, 0).values)
            for meter, amount in noted.items():
                totals[meter] = EXACT.add(totals.get(meter, 0) if adds else 0, EXACT.create_decimal(amount))
            # Too many meters or too large a sum must fail here, and not lose the whole settlement.
            amounts(totals, self._time, None, 0)
            self._totals = totals
            self._unnoted = {meter: it for meter, it in self._unnoted.items() if meter not in noted}

    def _settlement(self, tenant: str, estimate: Amounts, is_normal: bool) -> Settlement:
        """Take no more notes. Every call returns the same reading."""
        with self._lock:
            if not self._settled:
                # The call was served, so a meter that was forgotten must not be free.
                kept = {meter: EXACT.create_decimal(it) for meter, it in self._unnoted.items() if is_normal}
                totals = {**self._totals, **kept}
                values = tuple((meter, str(total or 0)) for meter, total in totals.items())
                # With dimensions, a call that used nothing would bill an active user.
                dimensions = self._dimensions if any(it.copy_abs() > ZERO_MAX for it in totals.values()) else ()
                used = Amounts(self._time, values, dimensions, SETTLEMENT_REVISION)
                self._settled = Settlement(reading_row(tenant, self._id, used), self._time, estimate, used)
            return self._settled


class _Posts:
    """Posts the settlements that a refusal has missed. The sender may be held up by a silent URL or by a backlog."""

    def __init__(self, transport: Transport, missed: list[Settlement], size: int) -> None:
        self._transport = transport
        self._missed = missed
        self._size = min(size, SETTLEMENTS_PER_POST_MAX)

    def send(self, deadline: Deadline) -> None:
        while batch := self._next_batch():
            with self._halving(batch):
                request = post_request(self._transport, batch)
                self._accept(batch, request, self._transport.request(**request, is_urgent=True, deadline=deadline))

    async def asend(self, deadline: Deadline) -> None:
        while batch := self._next_batch():
            with self._halving(batch):
                request = post_request(self._transport, batch)
                receipt = self._transport.arequest(**request, is_urgent=True, deadline=deadline)
                self._accept(batch, request, await deadline.bound(receipt))

    def _next_batch(self) -> list[Row]:
        self._missed = [it for it in self._missed if it in self._transport.settlements]
        return [it.row for it in self._missed[: self._size]]

    def _accept(self, batch: list[Row], request: Json, receipt: Json) -> None:
        # The sender posts these too, and reports the invalid ones.
        accept_receipt(self._transport, batch, request, receipt)
        del self._missed[: len(batch)]

    @contextlib.contextmanager
    def _halving(self, batch: list[Row]) -> Iterator[None]:
        try:
            yield
        except RequestError as error:
            if error.status != 413 or len(batch) == 1:
                raise
            self._size = len(batch) // 2


class _Block:
    """What both kinds of context manager decide. No state belongs to a thread, a task or an event loop."""

    def __init__(
        self,
        transport: Transport,
        sender: Sender,
        tenant: str,
        estimate: Mapping[str, Amount | None],
        dimensions: Mapping[str, Dimension] | None,
        limits: Iterable[Limit],
        deadline: float | None,
        fail_open: bool,
    ) -> None:
        sender.check_open()
        now = datetime.now(timezone.utc)
        # The service stores milliseconds.
        time = now.replace(microsecond=now.microsecond // 1000 * 1000)
        reading = amounts(estimate, time, dimensions, 0)
        _check_estimate(reading)
        self._transport, self._sender, self._tenant = transport, sender, tenant
        self._deadline_s, self._fail_open = deadline, fail_open
        self._call = Reservation(time, reading)
        marked = {**dict(reading.dimensions), RESERVED: "true"}
        self._spend = Spend(transport, (tenant, self._call.id, time), dict(reading.values), marked, limits)
        self._estimate = reading._replace(dimensions=tuple(marked.items()))
        self._was_entered = self._was_post_rejected = False

    @contextlib.contextmanager
    def _opening(self) -> Iterator[Deadline]:
        """Surround the spends. Ends without an error only if the call is to be served."""
        if self._was_entered or self._call._pid != os.getpid():
            raise RuntimeError("a reservation is for one block in one process; call reserve again")
        self._was_entered = True
        try:
            # Before the check, so that a concurrent close either finds this block or stops it.
            _open.add(self)
            self._sender.check_open()
            if not _sigterm.cover():
                _sigterm.halt_if_dying()
            try:
                yield Deadline(self._deadline_s)
            except SpendError as error:
                self._serve_or_raise(error)
            self._sender.check_open()
        except BaseException:
            if self._spend.may_count:
                _settle([self])
            _open.discard(self)
            raise

    def _serve_or_raise(self, error: SpendError) -> None:
        # The caller has no id to void, because the settlement replaces an estimate that may count.
        undecided = SpendError(error.args[0], error.time, False)
        if not self._fail_open or self._spend.was_rejected or self._was_post_rejected:
            raise undecided from error.__cause__
        self._transport.fail_open_warnings.warn(f"calls are served without checking their limits: {undecided}")

    def _missed(self, result: SpendResult, delivered: list[Settlement]) -> list[Settlement]:
        """Return the settlements that may not have counted in a refusal. `delivered` has those since its spend."""
        if result:
            return []
        # In this order, a settlement that is acknowledged meanwhile is in at least one of the lists.
        pending = self._transport.settlements.pending(self._tenant)
        return list(dict.fromkeys(delivered + pending))

    @contextlib.contextmanager
    def _asking_again(self, refusal: SpendResult, missed: list[Settlement]) -> Iterator[_Posts]:
        """Surround the second spend. Without its decision, the refusal stands unless the settlements may explain it."""
        try:
            yield _Posts(self._transport, missed, self._sender.batch_size)
        except (RequestError, DeadlineError) as error:
            if not all(could_fit(self._estimate, *it, missed) for it in zip(self._spend.limits, refusal.limits)):
                return
            if isinstance(error, SpendError):
                raise
            self._was_post_rejected = is_rejection(error) or is_rejection(error.__cause__)
            reason = RequestError(f"the estimate may fit once this client's settlements are delivered: {error}")
            raise SpendError(reason, self._call.time, False) from error

    def _end(self, is_normal: bool) -> None:
        if _settle([self], is_normal) and is_normal and self._call._unnoted:
            raise RuntimeError(
                f"the reservation {self._call.id} of {self._tenant!r:.80} ended without a note of "
                f"{', '.join(map(repr, self._call._unnoted))}, so the estimate is billed; "
                "note each reserved meter with add or set inside the block, as 0 if it was not used"
            )


class Block(_Block):
    def __enter__(self) -> Reservation:
        with self._opening() as deadline:
            with self._transport.settlements.watching(self._tenant) as delivered:
                result = self._spend.send(deadline)
                missed = self._missed(result, delivered)
            if missed:
                with self._asking_again(result, missed) as posts:
                    posts.send(deadline)
                    result = self._spend.send(deadline)
            _check_admitted(result)
        return self._call

    def __exit__(self, kind: type[BaseException] | None, error: object, traceback: object) -> None:
        self._end(is_normal=kind is None)


class AsyncBlock(_Block):
    async def __aenter__(self) -> Reservation:
        with self._opening() as deadline:
            with self._transport.settlements.watching(self._tenant) as delivered:
                result = await self._spend.asend(deadline)
                missed = self._missed(result, delivered)
            if missed:
                with self._asking_again(result, missed) as posts:
                    await posts.asend(deadline)
                    result = await self._spend.asend(deadline)
            _check_admitted(result)
        return self._call

    async def __aexit__(self, kind: type[BaseException] | None, error: object, traceback: object) -> None:
        self._end(is_normal=kind is None)


def _check_estimate(estimate: Amounts) -> None:
    for meter, amount in estimate.values:
        if not EXACT.create_decimal(amount) > ZERO_MAX:
            raise ValueError(f"the estimate of {meter!r} must be above 0 at 12 decimals, or it would pass any limit")
    if len(estimate.dimensions) >= DIMENSIONS_MAX:
        raise ValueError(f"a reservation has at most {DIMENSIONS_MAX - 1} dimensions, because reserve adds {RESERVED}")
    if RESERVED in dict(estimate.dimensions):
        raise ValueError(f"the dimension {RESERVED} marks open reservations; use another name")


def _check_admitted(result: SpendResult) -> None:
    if not result:
        raise LimitExceeded(result.limits)


def _settle(blocks: Iterable[_Block], is_normal: bool = False) -> bool:
    """Settle the blocks that are open in this process, and return whether there were any."""
    own = [it for it in blocks if it in _open and it._call._pid == os.getpid()]
    for block in own:
        block._sender.queue_settlement(block._call._settlement(block._tenant, block._estimate, is_normal))
        # Only now, or a concurrent close could flush too early. If both queue the reading, it counts once.
        _open.discard(block)
    for sender in {it._sender for it in own}:
        sender.wake()
    return bool(own)


def settle_open(sender: Sender | None = None) -> None:
    """Settle the reservations of one client, or of all clients."""
    _settle(it for it in _open.copy() if sender is None or it._sender is sender)


def last_settlements(sender: Sender) -> list[Row]:
    """Settle the reservations of one client without queueing the readings, because the process is being killed."""
    own = [it for it in _open.copy() if it._sender is sender and it._call._pid == os.getpid()]
    return [it._call._settlement(it._tenant, it._estimate, is_normal=False).row for it in own]


_open: set[_Block] = set()
