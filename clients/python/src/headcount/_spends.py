"""The request of a spend, and what its answer means.

Invariant: all attempts send the same reading, and only an admission removes the doubt about an earlier attempt.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timezone
from decimal import Decimal

from . import _periods, _readings
from ._deadline import Deadline
from ._meters import filters
from ._pool import SPEND_TENANT
from ._reads import period, understood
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
    """One reading with its limits. It may be sent again after a refusal."""

    def __init__(
        self,
        transport: Transport,
        item: tuple[str, str, datetime | None],
        values: Mapping[str, Amount | None],
        dimensions: Mapping[str, Dimension] | None,
        limits: Iterable[Limit],
    ) -> None:
        tenant, id, time = item
        self._time = time or datetime.now(timezone.utc)
        self._transport = transport
        self._doubt = Doubt()
        amounts = _readings.amounts(values, self._time, dimensions, 0)
        encoded = [(it, _limit(it, self._time)) for it in limits]
        # As they are sent.
        self.limits = [fields for _, fields in encoded]
        self._balances = [fields for it, fields in encoded if isinstance(it, BalanceLimit)]
        # Each spend learns the horizon anew: a restore can lower it, and a later start would silently omit readings.
        self._horizon: datetime | None = None
        self._resends = 0
        # False while the spend is unsent, and after a refusal or a failure.
        self._may_be_admitted = False
        self._body = {
            "tenant": tenant,
            "id": id,
            "time": self._time.isoformat(),
            "values": dict(amounts.values),
            "dimensions": dict(amounts.dimensions),
            "limits": self.limits,
        }

    @property
    def may_count(self) -> bool:
        """Whether the reading may be stored, also if the caller was interrupted while sending."""
        return self._may_be_admitted or self._doubt.exists

    @property
    def was_rejected(self) -> bool:
        return self._doubt.was_rejected

    def send(self, deadline: Deadline) -> SpendResult:
        while True:
            with self._sending() as request:
                answer = self._transport.request("POST", "/spend", "limits", deadline=deadline, **request)
                return self._accept(request, answer)

    async def asend(self, deadline: Deadline) -> SpendResult:
        while True:
            with self._sending() as request:
                answer = self._transport.arequest("POST", "/spend", "limits", deadline=deadline, **request)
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

    @contextlib.contextmanager
    def _sending(self) -> Iterator[Json]:
        """Yield the transport's arguments. A 410 that calls for a resend is swallowed.

        Any other failure is raised as a new `SpendError`, because the transport shares its errors between calls.
        """
        if self._horizon:
            for balance in self._balances:
                balance["from"] = self._horizon.isoformat()
        headers = {"Content-Type": "application/json", **self._transport.session.headers()}
        tenant = {SPEND_TENANT: self._body["tenant"]}
        request = {"content": json.dumps(self._body), "headers": headers, "extensions": tenant, "doubt": self._doubt}
        self._may_be_admitted = True
        try:
            yield request
        except (RequestError, DeadlineError) as error:
            self._may_be_admitted = False
            reason = error if isinstance(error, RequestError) else RequestError(str(error))
            if self._balances and reason.expired_before not in (None, self._horizon) and self._resends < RESENDS_MAX:
                # This is no rejection: a service that cannot write answers 410 first, and 503 only to the resend.
                self._horizon = reason.expired_before
                self._resends += 1
                return
            # Another request's 429 can keep this spend from making any attempt.
            self._doubt.was_rejected |= is_rejection(error) or is_rejection(error.__cause__)
            raise SpendError(reason, self._time, self._doubt.exists) from error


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
    return LimitState(Decimal(row["total"]), Decimal(row["remaining"]), row["exceeded"])
