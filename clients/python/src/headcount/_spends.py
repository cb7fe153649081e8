"""The request of a spend, and what its answer means.

Invariant: all attempts send the same reading, and only an admission removes the doubt about an earlier attempt.
"""

from __future__ import annotations

import contextlib
import copy
import json
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timezone
from decimal import Decimal

from . import _periods, _readings
from ._catch_up import CatchUp
from ._deadline import Deadline
from ._meters import filters
from ._pool import SPEND_TENANT
from ._reads import period, understood
from ._sender import Sender
from ._transport import LIMIT_EXCEEDED, Doubt, Json, Transport, is_rejection
from ._types import (
    Amount,
    BalanceLimit,
    DeadlineError,
    Dimension,
    Limit,
    LimitState,
    PeriodicLimit,
    RequestError,
    SpendError,
    SpendResult,
)

# How often one spend follows a horizon that rises.
RESENDS_MAX = 4


class Spend:
    """One reading with its limits. With `release_after_s`, the reading is the estimate of a reservation."""

    def __init__(
        self,
        transport: Transport,
        sender: Sender,
        item: tuple[str, str, datetime | None],
        values: Mapping[str, Amount | None],
        dimensions: Mapping[str, Dimension] | None,
        limits: Iterable[Limit],
        release_after_s: float | None = None,
    ) -> None:
        tenant, id, time = item
        self._time = time or datetime.now(timezone.utc)
        self._transport = transport
        self._sender = sender
        self._tenant = tenant
        self._doubt = Doubt()
        amounts = _readings.amounts(values, self._time, dimensions, 0)
        encoded = [(it, _limit(it, self._time)) for it in limits]
        self._balances = [fields for it, fields in encoded if isinstance(it, BalanceLimit)]
        # Each spend learns the horizon anew: a restore can lower it, and a later start would silently omit readings.
        self._horizon: datetime | None = None
        self._resends = 0
        # False while the spend is unsent, and after a refusal or a failure.
        self._may_be_admitted = False
        self._path = "/spend" if release_after_s is None else "/reserve"
        self._body: Json = {
            "tenant": tenant,
            "id": id,
            "time": self._time.isoformat(),
            "values": dict(amounts.values),
            "dimensions": dict(amounts.dimensions),
            "limits": [fields for _, fields in encoded],
        }
        if release_after_s is not None:
            self._body["release_after_s"] = release_after_s

    @property
    def may_count(self) -> bool:
        """Whether the reading may be stored, also if the caller was interrupted while sending."""
        return self._may_be_admitted or self._doubt.exists

    @property
    def was_rejected(self) -> bool:
        return self._doubt.was_rejected

    def send(self, deadline: Deadline) -> SpendResult:
        with self._catching_up():
            CatchUp(self._transport, self._sender, self._tenant, deadline).wait()
        while True:
            with self._sending() as request:
                answer = self._transport.request("POST", self._path, "limits", deadline=deadline, **request)
                return self._accept(request, answer)

    async def asend(self, deadline: Deadline) -> SpendResult:
        with self._catching_up():
            await CatchUp(self._transport, self._sender, self._tenant, deadline).async_wait()
        while True:
            with self._sending() as request:
                answer = self._transport.arequest("POST", self._path, "limits", deadline=deadline, **request)
                return self._accept(request, await deadline.bound(answer))

    def _accept(self, request: Json, answer: Json) -> SpendResult:
        is_refused = answer.get("type") == LIMIT_EXCEEDED
        try:
            with understood():
                limits = [_state(it) for it in answer["limits"]]
                if is_refused:
                    self._may_be_admitted = False
                    return SpendResult(False, False, limits, self._time, self._doubt.exists)
                result = SpendResult(True, answer["repeat"], limits, self._time, False)
                self._transport.session.record(request["headers"], answer)
                return result
        except RequestError:
            self._doubt.exists = True
            raise

    def _undecided(self, error: RequestError | DeadlineError, prefix: str = "") -> SpendError:
        """Return a new error, because the transport shares its errors between calls."""
        # Another request's 429 can keep this spend from making any attempt.
        self._doubt.was_rejected |= is_rejection(error) or is_rejection(error.__cause__)
        reason = copy.copy(error) if isinstance(error, RequestError) else RequestError(str(error))
        reason.detail = prefix + reason.detail
        return SpendError(reason, self._time, self._doubt.exists)

    @contextlib.contextmanager
    def _catching_up(self) -> Iterator[None]:
        try:
            yield
        except (RequestError, DeadlineError) as error:
            raise self._undecided(error, "not sent, because the tenant's queued readings are undelivered: ") from error

    @contextlib.contextmanager
    def _sending(self) -> Iterator[Json]:
        """Yield the transport's arguments. A 410 that calls for a resend is swallowed."""
        if self._horizon:
            for balance in self._balances:
                balance["from"] = self._horizon.isoformat()
        headers = {"Content-Type": "application/json", **self._transport.session.headers()}
        tenant = {SPEND_TENANT: self._tenant}
        request = {"content": json.dumps(self._body), "headers": headers, "extensions": tenant, "doubt": self._doubt}
        self._may_be_admitted = True
        try:
            yield request
        except (RequestError, DeadlineError) as error:
            self._may_be_admitted = False
            horizon = error.expired_before if isinstance(error, RequestError) else None
            if not self._balances or horizon in (None, self._horizon) or self._resends >= RESENDS_MAX:
                raise self._undecided(error) from error
            # This is no rejection: a service that cannot write answers 410 first, and 503 only to the resend.
            self._horizon = horizon
            self._resends += 1


def _limit(limit: Limit, time: datetime) -> Json:
    if not isinstance(limit, Limit):
        raise TypeError('limits must be a list of Limit, such as [Limit("tokens", 1000)]')
    start, end, tz = limit.start, limit.end, limit.tz
    if isinstance(limit, PeriodicLimit):
        # As instants, the period contains the time even if the service has other rules for the zone.
        (start, end), tz = _periods.containing(time, tz, limit.first_day), None
    fields = {
        "meter": _readings.name(limit.meter),
        "max": _readings.decimal("max", limit.max),
        **period(start, end, None, tz, limit.measure),
        "of": limit.of,
        "where": filters(limit.where),
    }
    return {name: value for name, value in fields.items() if value is not None}


def _state(row: Json) -> LimitState:
    return LimitState(Decimal(row["total"]), Decimal(row["remaining"]), row["exceeded"], row.get("skipped", False))
