"""Items, answers and errors. Errors keep their fields in `args`, so that they can be pickled."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import date, datetime
from decimal import Decimal
from typing import Any, Literal, NamedTuple, SupportsIndex, Union
from uuid import UUID

from ._periods import zone

EXPIRED = "urn:headcount:problem:expired"
CONFLICT_CAUSES = {
    "conflicting": "that revision has other values or dimensions, and only one version counts",
    "outranked": "it is outranked by a greater revision, and does not count",
    "voided": "the id is voided, so no revision counts",
}

# A tenant or an id. An integer, also one of NumPy, stands for its digits, and a UUID for its `str`.
Name = Union[str, SupportsIndex, UUID]
Step = Literal["15m", "hour", "day", "week", "month", "year"]
Measure = Literal["distinct", "new"]
MeterMeasure = Literal["sum", "count", "max", "latest", "distinct", "digest"]
TotalMeasure = Literal["sum", "count"]
LimitMeasure = Literal["sum", "count", "distinct"]
ConflictCode = Literal["conflicting", "outranked", "voided"]
Order = Literal["asc", "desc"]
# A float stands for its `repr`, the shortest decimal that reads back as it.
Amount = Union[Decimal, SupportsIndex, float, str]
# A bool stands for "true" or "false". None and "" are absent.
Dimension = Union[Name, bool, None]
# For each name, the dimension that a reading must have, or several of which it must have one.
Where = Mapping[str, Union[Dimension, Iterable[Dimension]]]


class Item(NamedTuple):
    """The arguments of `add`: `client.add(*item)` adds it again."""

    tenant: str
    id: str
    time: datetime | None = None


class Reading(NamedTuple):
    """The arguments of `add_reading`, with amounts as text: `client.add_reading(*reading)` adds it again."""

    tenant: str
    id: str
    values: dict[str, str]
    time: datetime
    dimensions: dict[str, str]
    revision: int


@dataclass(frozen=True)
class Failure:
    """An item that was not acknowledged. It may count nevertheless; adding it again is safe."""

    item: Item
    error: RequestError
    # The reading, if it is one. `add(*item)` adds it again too.
    reading: Reading | None = None


@dataclass(frozen=True)
class Conflict:
    """A reading that lost to another version of its id, or may do so.

    `conflicting`: the id has other values or dimensions under the same revision, and only one version counts.
    `outranked` and `voided`: a correction came after a greater revision, or after a void.
    """

    reading: Reading
    code: ConflictCode


@dataclass(frozen=True)
class TenantCount:
    """The number of distinct ids of a tenant."""

    tenant: str
    count: int
    erased: bool = False


@dataclass(frozen=True)
class Lookup:
    """What the service knows of an id. It is true if the id is counted."""

    counted: bool
    voided: bool = False
    erased: bool = False

    def __bool__(self) -> bool:
        return self.counted


@dataclass(frozen=True)
class Bucket:
    """The ids of a part of a period, which excludes `end`."""

    start: datetime
    end: datetime
    count: int


@dataclass(frozen=True)
class Usage:
    """The ids of a period. `total` has each once, so it may be less than the sum of the buckets."""

    tenant: str
    total: int
    buckets: list[Bucket]
    erased: bool = False
    # What the service finds doubtful about the period.
    warnings: list[str] = field(default_factory=list)
    # If set, each bucket counts the ids of so many steps that end with it. `total` is still that of the period.
    window: int | None = None


@dataclass(frozen=True)
class Cohort:
    """The ids whose earliest time ever is in one bucket. `active[k]` were seen k buckets later; `active[0]` is all."""

    start: datetime
    end: datetime
    active: list[int]


@dataclass(frozen=True)
class Cohorts:
    """A cohort for each bucket of a period, also for those without ids. Each `active` ends with the period."""

    tenant: str
    cohorts: list[Cohort]
    erased: bool = False
    # What the service finds doubtful about the period.
    warnings: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class MeterValue:
    """What an id adds to one meter."""

    value: Decimal
    time: datetime
    revision: int
    dimensions: dict[str, str]


@dataclass(frozen=True)
class ReadingLookup:
    """What counts of the readings with one id, by meter. It is true if anything does."""

    meters: dict[str, MeterValue]
    voided: bool = False
    erased: bool = False
    # The revision of each meter whose amount has expired. Only a greater revision counts again.
    expired: dict[str, int] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return bool(self.meters)


@dataclass(frozen=True)
class ListedReading:
    """A version of a reading, with the values that count. An id whose meters came in several versions has several."""

    # None if the service has only its hash.
    id: str | None
    time: datetime
    revision: int
    values: dict[str, Decimal]
    dimensions: dict[str, str]


@dataclass(frozen=True)
class MeterNames:
    """A meter of a tenant, and the names of the dimensions of its readings."""

    meter: str
    dimensions: list[str]


@dataclass(frozen=True)
class MeterBucket:
    """The amount of a part of a period, which excludes `end`. Without readings, `max` and `latest` have none."""

    start: datetime
    end: datetime
    value: Decimal | None


@dataclass(frozen=True)
class MeterGroup:
    """The readings that agree in the dimensions of `by`. A missing one is None."""

    dimensions: dict[str, str | None]
    total: Decimal | None
    buckets: list[MeterBucket]


@dataclass(frozen=True)
class MeterUsage:
    """The amounts of a tenant in a meter. Without readings, `max` and `latest` have no total."""

    tenant: str
    total: Decimal | None
    buckets: list[MeterBucket]
    groups: list[MeterGroup] = field(default_factory=list)
    erased: bool = False
    # What the service finds doubtful about the period.
    warnings: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class MeterTotal:
    """The amounts of a meter, added up over tenants."""

    total: Decimal
    buckets: list[MeterBucket]
    groups: list[MeterGroup] = field(default_factory=list)
    # The service's doubts about the request, such as a mistyped meter.
    warnings: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Limit:
    """The greatest total that a spend may reach. The fields are as for `Client.meter`, but a missing end is open."""

    meter: str
    max: Amount
    start: date | str | None = None
    end: date | str | None = None
    tz: str | None = None
    measure: LimitMeasure = "sum"
    of: str | None = None
    where: Where | None = None

    @staticmethod
    def monthly(
        meter: str,
        max: Amount,
        *,
        tz: str | None = "UTC",
        day: int = 1,
        measure: LimitMeasure = "sum",
        of: str | None = None,
        where: Where | None = None,
    ) -> Limit:
        """Limit the month of each spend's time. A month begins on `day`, or on a shorter month's last day.

        `tz` is an IANA name.
        """
        if isinstance(day, bool) or day not in range(1, 32):
            raise ValueError(f"day must be an integer from 1 to 31, not {day!r:.80}")
        return PeriodicLimit(meter, max, tz=tz, measure=measure, of=of, where=where, first_day=int(day))

    @staticmethod
    def daily(
        meter: str,
        max: Amount,
        *,
        tz: str | None = "UTC",
        measure: LimitMeasure = "sum",
        of: str | None = None,
        where: Where | None = None,
    ) -> Limit:
        """Limit the day of each spend's time. `tz` is an IANA name."""
        return PeriodicLimit(meter, max, tz=tz, measure=measure, of=of, where=where)

    @staticmethod
    def balance(meter: str, *, where: Where | None = None) -> Limit:
        """Limit spends to prepaid credits, which are posted as negative amounts: a maximum of 0 from the horizon on.

        Readings of this meter must expire only with `headcount expire --carry`. Beside a balance, a `daily` or
        `monthly` cap on the same meter counts only positive amounts, so a purchase does not lift the cap.
        """
        return BalanceLimit(meter, 0, where=where)


@dataclass(frozen=True)
class PeriodicLimit(Limit):
    """A limit on a month that begins on `first_day`, or without `first_day` on a day."""

    first_day: int | None = None

    def __post_init__(self) -> None:
        zone(self.tz)


class BalanceLimit(Limit):
    """A limit whose start follows the service's horizon."""


@dataclass(frozen=True)
class LimitState:
    """A limit just after the decision. `remaining` is `max` minus `total`, and can be negative."""

    total: Decimal
    remaining: Decimal
    # Whether this limit refused the spend.
    exceeded: bool
    # Whether the limit did not apply, because its `where` names another value than the reading has.
    skipped: bool = False


@dataclass(frozen=True)
class SpendResult:
    """The decision about a spend. It is true if the spend is admitted."""

    admitted: bool
    # Whether the reading counted already, perhaps through an earlier attempt of the same call.
    repeat: bool
    limits: list[LimitState]
    # The reading's time, which a settlement must repeat.
    time: datetime
    # Whether a refusal followed an attempt with an unknown outcome. If so, cancel the spend.
    may_count: bool

    def __bool__(self) -> bool:
        return self.admitted


class HeadcountError(Exception):
    """The base of this package's errors."""


class RequestError(HeadcountError):
    """A request was refused, or failed for as long as it was retried.

    `status` is None if there was no response. `foreign` is true if the response was not Headcount's, but a proxy's.
    `code` says why an item is invalid, such as `time-ahead`.
    """

    # The service's horizon, if a read or a spend was refused because its period begins earlier.
    expired_before: datetime | None = None

    def __init__(
        self,
        detail: str,
        status: int | None = None,
        type: str | None = None,
        *,
        foreign: bool = False,
        code: str | None = None,
    ) -> None:
        super().__init__(detail, status, type)
        self.detail = detail
        self.status = status
        self.type = type
        self.foreign = foreign
        self.code = code

    @property
    def retryable(self) -> bool:
        """Whether the same request may succeed later."""
        if self.type == "urn:headcount:problem:reopening":
            return True
        return self.status is None or self.status in (408, 429) or self.status >= 500

    def __str__(self) -> str:
        return self.detail if self.status is None else f"{self.status}: {self.detail}"


class ExpiredError(RequestError):
    """A read's period begins before `expired_before`, the service's horizon. Ask again from that time on."""

    expired_before: datetime

    def __init__(self, detail: str, expired_before: datetime) -> None:
        super().__init__(detail, 410, EXPIRED)
        self.args = (detail, expired_before)
        self.expired_before = expired_before


class SpendError(RequestError):
    """A spend got no decision. `time` is the reading's time.

    If `may_count` is true, an attempt had an unknown outcome. Cancel the spend, unless you serve the request.
    """

    def __init__(self, reason: RequestError, time: datetime, may_count: bool) -> None:
        super().__init__(reason.detail, reason.status, reason.type, foreign=reason.foreign, code=reason.code)
        self.args = (reason, time, may_count)
        self.time = time
        self.may_count = may_count
        self.expired_before = reason.expired_before

    def __str__(self) -> str:
        advice = " (the reading may count: to cancel it, post zeros at revision 1)" if self.may_count else ""
        return super().__str__() + advice


class LimitExceeded(HeadcountError):
    """A reservation was refused. `limits` has the state of each limit, in the order in which they were given."""

    def __init__(self, limits: list[LimitState]) -> None:
        super().__init__(limits)
        self.limits = limits

    def __str__(self) -> str:
        full = [f"limits[{n}] has {it.remaining:f} remaining" for n, it in enumerate(self.limits) if it.exceeded]
        return f"the estimate exceeds a limit: {', '.join(full)}"


class DeliveryError(HeadcountError):
    """Items were not delivered, and the client no longer tries. `failures` has each with its reason."""

    def __init__(self, failures: list[Failure]) -> None:
        super().__init__(failures)
        self.failures = failures

    def __str__(self) -> str:
        first = "".join(f", first {f.item.id!r:.80} of {f.item.tenant!r:.80}: {f.error}" for f in self.failures[:1])
        return f"{len(self.failures)} item(s) not delivered{first}"


class KeptError(DeliveryError):
    """Items are not delivered yet, but kept: the client goes on trying, or after `close` the next client does.

    `failures` has the items that were given up meanwhile, if any, and then some of the kept ones.
    """

    def __init__(self, failures: list[Failure], detail: str) -> None:
        super().__init__(failures)
        self.args = (failures, detail)
        self.detail = detail

    def __str__(self) -> str:
        return self.detail


class ConflictError(HeadcountError):
    """Readings were delivered, but lost to another version of their id. Adding them again changes nothing.

    `conflicts` has the first 1,000 since the last such error.
    """

    def __init__(self, conflicts: list[Conflict]) -> None:
        super().__init__(conflicts)
        self.conflicts = conflicts

    def __str__(self) -> str:
        first = "".join(
            f", first {it.reading.id!r:.80} of {it.reading.tenant!r:.80} with revision {it.reading.revision}: "
            + CONFLICT_CAUSES.get(it.code, it.code)
            for it in self.conflicts[:1]
        )
        remedy = "send a correction with a greater revision, and new usage with a new id"
        return f"{len(self.conflicts)} reading(s) conflict with what is stored{first}; {remedy}"


class SpoolError(HeadcountError):
    """A spool is full, cannot be written, or has other URLs or another version. An `add` that raises it has failed."""


class DeadlineError(HeadcountError, TimeoutError):
    """A read has no answer within its `deadline`. The client goes on delivering its items."""


class InexactError(HeadcountError):
    """The service has only an `answer` that may lack items. It has the type of the read's result, or of a page."""

    def __init__(self, answer: Any) -> None:
        super().__init__(answer)
        self.answer = answer

    def __str__(self) -> str:
        return "the answer is not exact and may lack items; ask again later"
