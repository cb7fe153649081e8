"""The settlements that the service has not acknowledged, and whether they can explain a refusal.

Invariant: the room that a settlement frees is never underestimated, so a call that fits is not called over its limit.
"""

from __future__ import annotations

import contextlib
import threading
from collections import OrderedDict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from decimal import Context, Decimal, localcontext
from time import monotonic
from typing import Any

from ._readings import Amounts
from ._rows import Row
from ._times import instant
from ._types import Failure, LimitState

# Beyond this many, the oldest settlement is forgotten here. Its delivery goes on.
TRACKED_MAX = 100_000
# How long a settlement stays after the sender has given it up. Posting it later could undo an erasure of its tenant.
GIVEN_UP_AGE_MAX_S = 10.0
# More digits than any total has. The application's context may round, or trap.
SUMS = Context(prec=100, Emin=-100, Emax=100, traps=[])


@dataclass(eq=False)
class Settlement:
    row: Row
    time: datetime
    # As it was spent, with the mark of a reservation.
    estimate: Amounts
    used: Amounts
    # Whether the sender has taken it.
    is_queued: bool = False


class Settlements:
    """A settlement that the sender has given up stays here briefly, because its estimate still counts."""

    def __init__(self) -> None:
        # Reentrant, so that a signal handler can close the client.
        self._lock = threading.RLock()
        self._by_age: OrderedDict[Settlement, None] = OrderedDict()
        self._by_tenant: dict[str, dict[str, Settlement]] = {}
        # When each was given up. The oldest is first.
        self._given_up: OrderedDict[Settlement, float] = OrderedDict()
        self._watchers: dict[str, dict[object, list[Settlement]]] = {}

    def add(self, settlement: Settlement) -> None:
        tenant, id, _ = settlement.row
        with self._lock:
            self._forget_old()
            if self._by_tenant.setdefault(tenant, {}).setdefault(id, settlement) is settlement:
                self._by_age[settlement] = None
            if len(self._by_age) > TRACKED_MAX:
                self.remove([next(iter(self._by_age))])

    def give_up(self, failures: Iterable[Failure]) -> None:
        with self._lock:
            for it in failures:
                if it.reading and (settlement := self._by_tenant.get(it.item.tenant, {}).get(it.item.id)):
                    self._given_up.setdefault(settlement, monotonic())

    def _forget_old(self) -> None:
        while self._given_up:
            oldest, since = next(iter(self._given_up.items()))
            if monotonic() - since < GIVEN_UP_AGE_MAX_S:
                return
            self.remove([oldest])

    def pending(self, tenant: str) -> list[Settlement]:
        with self._lock:
            self._forget_old()
            return list(self._by_tenant.get(tenant, {}).values())

    def queued(self) -> list[Settlement]:
        """It takes no lock: the sender holds its own, for which a signal handler may wait while this one is held."""
        return [it for it in list(self._by_age) if it.is_queued]

    def __contains__(self, settlement: Settlement) -> bool:
        return settlement in self._by_age

    def acknowledge(self, rows: Iterable[Row]) -> None:
        """Take the readings of a post that the service has answered."""
        if not self._by_age:
            return
        with self._lock:
            found = ((self._by_tenant.get(row[0], {}).get(row[1]), row) for row in rows)
            # A row from a spool has its time as text, so only the encoded readings can be compared.
            self.remove([it for it, row in found if it and _encoded(it.row) == _encoded(row)])

    def discard(self, tenant: str) -> None:
        self.remove(self.pending(tenant))

    def remove(self, settlements: Iterable[Settlement]) -> None:
        with self._lock:
            for settlement in settlements:
                self._given_up.pop(settlement, None)
                if settlement not in self._by_age:
                    continue
                tenant, id, _ = settlement.row
                del self._by_age[settlement], self._by_tenant[tenant][id]
                if not self._by_tenant[tenant]:
                    del self._by_tenant[tenant]
                for removed in self._watchers.get(tenant, {}).values():
                    if len(removed) < TRACKED_MAX:
                        removed.append(settlement)

    @contextlib.contextmanager
    def watching(self, tenant: str) -> Iterator[list[Settlement]]:
        """Yield a list that collects the tenant's settlements as they stop being pending."""
        key, removed = object(), list[Settlement]()
        try:
            with self._lock:
                self._watchers.setdefault(tenant, {})[key] = removed
            yield removed
        finally:
            with self._lock:
                self._watchers.get(tenant, {}).pop(key, None)
                if not self._watchers.get(tenant):
                    self._watchers.pop(tenant, None)


def could_fit(estimate: Amounts, limit: dict[str, Any], state: LimitState, missed: Collection[Settlement]) -> bool:
    """Return whether an estimate could fit a limit, given as it was sent, once these settlements count."""
    if not state.exceeded:
        return True
    inside = (it for it in missed if not _is_outside(limit, it.time))
    with localcontext(SUMS):
        # A settlement above its estimate takes no room here, because it may be in the total already.
        freed = sum(max(_share(limit, it.estimate) - _share(limit, it.used), Decimal(0)) for it in inside)
        return _share(limit, estimate) <= state.remaining + freed


def _share(limit: dict[str, Any], reading: Amounts) -> Decimal:
    """Return the most that a reading adds to the total of a limit."""
    amount, dimensions = dict(reading.values).get(limit["meter"]), dict(reading.dimensions)
    names = {it.partition(":")[0] for it in limit["where"]}
    is_selected = all(f"{name}:{dimensions.get(name, '')}" in limit["where"] for name in names)
    if amount is None or not is_selected or ("of" in limit and limit["of"] not in dimensions):
        return Decimal(0)
    return Decimal(amount) if limit.get("measure", "sum") == "sum" else Decimal(1)


def _is_outside(limit: dict[str, Any], time: datetime) -> bool:
    start, end = _bound(limit.get("from")), _bound(limit.get("to"))
    return (start is not None and time < start) or (end is not None and time >= end)


def _bound(given: object) -> datetime | None:
    """A bound without an offset counts as open, because only the service resolves it."""
    try:
        bound = instant(str(given))
    except ValueError:
        return None
    return bound if bound.tzinfo else None


def _encoded(row: Row) -> object:
    return getattr(row[2], "line", None)
