"""The request of a spend, and what its answer means.

Invariant: all attempts send the same bytes, and only an admission removes the doubt about an earlier attempt.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timezone
from decimal import Decimal

from . import _readings
from ._meters import filters
from ._reads import period, understood
from ._session import Session
from ._transport import LIMIT_EXCEEDED, Doubt, Json
from ._types import Amount, DeadlineError, Dimension, Limit, LimitState, RequestError, SpendError, SpendResult


class Spend:
    """One call of `spend`. `request` has the arguments for the transport."""

    def __init__(
        self,
        session: Session,
        item: tuple[str, str, datetime | None],
        values: Mapping[str, Amount | None],
        dimensions: Mapping[str, Dimension] | None,
        limits: Iterable[Limit],
    ) -> None:
        tenant, id, time = item
        self._time = time or datetime.now(timezone.utc)
        self._session = session
        self._doubt = Doubt()
        amounts = _readings.amounts(values, self._time, dimensions, 0)
        body = {
            "tenant": tenant,
            "id": id,
            "time": self._time.isoformat(),
            "values": dict(amounts.values),
            "dimensions": dict(amounts.dimensions),
            "limits": [_limit(it) for it in limits],
        }
        headers = {"Content-Type": "application/json", **session.headers()}
        self.request: Json = {"content": json.dumps(body), "headers": headers, "doubt": self._doubt}

    def accept(self, answer: Json) -> SpendResult:
        try:
            with understood():
                limits = [_state(it) for it in answer["limits"]]
                if answer.get("type") == LIMIT_EXCEEDED:
                    return SpendResult(False, False, limits, self._time, self._doubt.exists)
                result = SpendResult(True, answer["repeat"], limits, self._time, False)
                self._session.record(self.request["headers"], answer)
                return result
        except RequestError:
            self._doubt.exists = True
            raise

    @contextlib.contextmanager
    def reporting(self) -> Iterator[None]:
        """Raise any failure as a new `SpendError`. The transport shares its errors between calls."""
        try:
            yield
        except (RequestError, DeadlineError) as error:
            reason = error if isinstance(error, RequestError) else RequestError(str(error))
            raise SpendError(reason, self._time, self._doubt.exists) from error


def _limit(limit: Limit) -> Json:
    if not isinstance(limit, Limit):
        raise TypeError('limits must be a list of Limit, such as [Limit("tokens", 1000)]')
    fields = {
        "meter": _readings.name(limit.meter),
        "max": _readings.decimal("max", limit.max),
        **period(limit.start, limit.end, None, limit.tz, limit.measure),
        "of": limit.of,
        "where": filters(limit.where),
    }
    return {name: value for name, value in fields.items() if value is not None}


def _state(row: Json) -> LimitState:
    return LimitState(Decimal(row["total"]), Decimal(row["remaining"]), row["exceeded"])
