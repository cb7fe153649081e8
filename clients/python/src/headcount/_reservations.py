"""Reservations: an estimate is reserved before a call, and replaced afterwards by the amounts that the call has noted.

Invariant: once a spend may count, every way out queues its settlement. Settling never awaits, so a cancellation cannot
interrupt it. Only the process that opened a reservation settles it.
"""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timezone
from decimal import Context, Decimal
from typing import NamedTuple

from . import _sigterm
from ._deadline import Deadline
from ._delivery import reading_row
from ._readings import VALUE_CHARS_MAX, Amounts, amounts
from ._rows import Row
from ._sender import Sender
from ._spends import Spend
from ._transport import Transport
from ._types import Amount, Dimension, Limit, LimitExceeded, SpendError, SpendResult

# The service shows an open estimate with these dimensions. A settlement with them could pass for an estimate.
ESTIMATE_DIMENSIONS = ("headcount_reserved", "headcount_release_at")
# Zeros with these dimensions lose to a settlement of another attempt, and are no reading by themselves.
RELEASE = (("headcount_reserved", "false"),)
ID_USED = "urn:headcount:problem:id-used"
RELEASE_AFTER_MAX_S = 365 * 86400
# The application's context may round. This one keeps far more digits than the service, and its results fit a reading.
EXACT = Context(prec=VALUE_CHARS_MAX // 2, Emin=-VALUE_CHARS_MAX, Emax=VALUE_CHARS_MAX, traps=[])
# The greatest amount that the service rounds to 0.
ZERO_MAX = Decimal("0.5e-12")


class ReserveTerms(NamedTuple):
    limits: Iterable[Limit]
    release_after_s: float
    deadline_s: float | None
    fail_open: bool


class Reservation:
    """The call inside a block of `reserve`. Any thread may note amounts.

    `id` and `time` are the reading's. A correction needs both, and a revision above 0.
    """

    def __init__(self, tenant: str, id: str, time: datetime, estimate: Amounts) -> None:
        self._tenant = tenant
        self._id = id
        self._time = time
        self._estimate = {meter: EXACT.create_decimal(it) for meter, it in estimate.values}
        self._dimensions = estimate.dimensions
        self._noted: dict[str, Decimal] = {}
        self._settled: Row | None = None
        self._pid = os.getpid()
        # Reentrant, so that a signal handler can close the client.
        self._lock = threading.RLock()

    @property
    def id(self) -> str:
        return self._id

    @property
    def time(self) -> datetime:
        return self._time

    def add(self, values: Mapping[str, Amount | None], *, dimensions: Mapping[str, Dimension] | None = None) -> None:
        """Add to the amounts that will be billed, also in meters without an estimate. None is skipped.

        `dimensions`, such as the model that answered, are merged over the reservation's; None removes one. Raises
        `TypeError` or `ValueError` for an invalid amount or dimension, and `RuntimeError` after the settlement.
        """
        self._note(values, dimensions, adds=True)

    def set(self, values: Mapping[str, Amount | None], *, dimensions: Mapping[str, Dimension] | None = None) -> None:
        """Replace the noted amounts of these meters, and keep the other meters. Otherwise it is as `add`."""
        self._note(values, dimensions, adds=False)

    def cancel(self) -> None:
        """Free the estimate now and bill nothing, whatever was noted. After the settlement, it does nothing."""
        self._check_process()
        with self._lock:
            if not self._settled:
                self._noted = {}
                self._settlement(is_normal=False)
        _settle([self])

    def _check_process(self) -> None:
        if self._pid != os.getpid():
            raise RuntimeError("the reservation belongs to the parent process; note its amounts there")

    def _note(self, values: Mapping[str, Amount | None], named: Mapping[str, Dimension] | None, adds: bool) -> None:
        self._check_process()
        with self._lock:
            if self._settled:
                raise RuntimeError("the reservation is settled; note amounts before it is cancelled or its block ends")
            noted = dict(self._noted)
            if not (isinstance(values, Mapping) and all(it is None for it in values.values())):
                for meter, amount in amounts(values, self._time, None, 0).values:
                    noted[meter] = EXACT.add(noted.get(meter, 0) if adds else 0, EXACT.create_decimal(amount))
            merged = None if named is None else {**dict(self._dimensions), **named}
            # Too many meters or too large a sum must fail here, and not lose the whole settlement.
            checked = amounts({**self._estimate, **noted}, self._time, merged, 0)
            _check_dimensions(checked)
            self._noted = noted
            if merged is not None:
                self._dimensions = checked.dimensions

    def _unnoted(self) -> dict[str, Decimal]:
        return {meter: it for meter, it in self._estimate.items() if it > ZERO_MAX and meter not in self._noted}

    def _settlement(self, is_normal: bool) -> Row:
        """Take no more notes. Every call returns the same reading."""
        with self._lock:
            if not self._settled:
                # A note shows that the call was served, so a meter that was forgotten must not be free.
                kept = self._unnoted() if is_normal and self._noted else {}
                totals = {**dict.fromkeys(self._estimate, Decimal(0)), **self._noted, **kept}
                values = tuple((meter, str(total or 0)) for meter, total in totals.items())
                is_used = any(it.copy_abs() > ZERO_MAX for it in totals.values())
                dimensions = self._dimensions if is_used else RELEASE
                self._settled = reading_row(self._tenant, self._id, Amounts(self._time, values, dimensions, 0))
            return self._settled


class _Block:
    """What both kinds of context manager decide. No state belongs to a thread, a task or an event loop."""

    def __init__(
        self,
        transport: Transport,
        sender: Sender,
        item: tuple[str, str],
        estimate: Mapping[str, Amount | None],
        dimensions: Mapping[str, Dimension] | None,
        terms: ReserveTerms,
    ) -> None:
        sender.check_open()
        now = datetime.now(timezone.utc)
        # The service stores milliseconds.
        time = now.replace(microsecond=now.microsecond // 1000 * 1000)
        reading = amounts(estimate, time, dimensions, 0)
        _check_dimensions(reading)
        self._call = Reservation(*item, time, reading)
        if min(self._call._estimate.values()) < 0 or not self._call._unnoted():
            raise ValueError("an estimate needs an amount above 0 at 12 decimals, and no negative one")
        if not 0 < terms.release_after_s <= RELEASE_AFTER_MAX_S:
            raise ValueError(f"release_after must be a number of seconds above 0, and at most {RELEASE_AFTER_MAX_S}")
        self._transport = transport
        self._sender = sender
        self._terms = terms
        release_after_s = float(terms.release_after_s)
        self._spend = Spend(transport, sender, (*item, time), estimate, dimensions, terms.limits, release_after_s)
        self._was_entered = False

    @contextlib.contextmanager
    def _opening(self) -> Iterator[Deadline]:
        """Surround the spend. Ends without an error only if the call is to be served."""
        if self._was_entered or self._call._pid != os.getpid():
            raise RuntimeError("a reservation is for one block in one process; call reserve again")
        self._was_entered = True
        try:
            # Before the check, so that a concurrent close either finds this block or stops it.
            _open[self._call] = self._sender
            self._sender.check_open()
            if not _sigterm.cover():
                _sigterm.halt_if_dying()
            try:
                yield Deadline(self._terms.deadline_s)
            except SpendError as error:
                self._serve_or_raise(error)
            self._sender.check_open()
        except BaseException as error:
            # A used id has no open estimate, and zeros would conflict with its settlement.
            if self._spend.may_count and not (isinstance(error, SpendError) and error.type == ID_USED):
                _settle([self._call])
            _open.pop(self._call, None)
            raise

    def _serve_or_raise(self, error: SpendError) -> None:
        # The caller has nothing to cancel, because the settlement replaces an estimate that may count.
        undecided = SpendError(error.args[0], error.time, False)
        if not self._terms.fail_open or self._spend.was_rejected:
            raise undecided from error.__cause__
        self._transport.fail_open_warnings.warn(f"calls are served without checking their limits: {undecided}")

    def _end(self, is_normal: bool) -> None:
        call = self._call
        if not (_settle([call], is_normal) and is_normal and call._unnoted()):
            return
        result = "the estimate is billed" if call._noted else "nothing is billed"
        raise RuntimeError(
            f"the reservation {call.id!r:.80} of {call._tenant!r:.80} ended without a note of "
            f"{', '.join(map(repr, call._unnoted()))}, so {result}; inside the block, note each reserved meter with "
            "add or set, as 0 if it was not used, or call cancel"
        )


class Block(_Block):
    def __enter__(self) -> Reservation:
        with self._opening() as deadline:
            _check_admitted(self._spend.send(deadline))
        return self._call

    def __exit__(self, kind: type[BaseException] | None, error: object, traceback: object) -> None:
        self._end(is_normal=kind is None)


class AsyncBlock(_Block):
    async def __aenter__(self) -> Reservation:
        with self._opening() as deadline:
            _check_admitted(await self._spend.asend(deadline))
        return self._call

    async def __aexit__(self, kind: type[BaseException] | None, error: object, traceback: object) -> None:
        self._end(is_normal=kind is None)


def _check_dimensions(reading: Amounts) -> None:
    for name, _ in reading.dimensions:
        if name in ESTIMATE_DIMENSIONS:
            raise ValueError(f"the dimension {name} marks open reservations; use another name")


def _check_admitted(result: SpendResult) -> None:
    if not result:
        raise LimitExceeded(result.limits)


def _settle(calls: Iterable[Reservation], is_normal: bool = False) -> bool:
    """Settle the reservations that are open in this process, and return whether there were any."""
    own = {it: sender for it in calls if (sender := _open.get(it)) and it._pid == os.getpid()}
    for call, sender in own.items():
        sender.queue_settlement(call._settlement(is_normal))
        # Only now, or a concurrent close could flush too early. If both queue the reading, it counts once.
        _open.pop(call, None)
    for sender in set(own.values()):
        sender.wake()
    return bool(own)


def settle_open(sender: Sender | None = None) -> None:
    """Settle the reservations of one client, or of all clients."""
    _settle(call for call, it in _open.copy().items() if sender is None or it is sender)


def last_settlements(sender: Sender) -> list[Row]:
    """Settle the reservations of one client without queueing the readings, because the process is being killed."""
    own = [call for call, it in _open.copy().items() if it is sender and call._pid == os.getpid()]
    return [call._settlement(is_normal=False) for call in own]


# The open reservations, each with the sender of its client.
_open: dict[Reservation, Sender] = {}
