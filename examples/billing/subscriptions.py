"""Each customer's history of subscriptions. A customer with a bad row has no history, rather than a partial one."""

import calendar
import itertools
from collections.abc import Container, Iterator
from dataclasses import dataclass
from datetime import date, datetime, time, timezone
from functools import cache
from typing import Optional
from zoneinfo import ZoneInfo, available_timezones

from prices import DEFAULT_PLAN, PLANS, Plan
from spreadsheet import parse_date, read_table, trim

REQUIRED_COLUMNS = ["tenant", "start", "tz", "cancelled"]
NOT_CANCELLED = {"", "-", "null", "none", "n/a", "na", "nan", "nat", "\\n"}


@dataclass(frozen=True)
class Subscription:
    """A row, which applies until the customer's next row starts. Times are local to `zone`."""

    start: date
    zone: ZoneInfo
    cancelled: Optional[datetime]
    plan: Plan


@dataclass(frozen=True)
class Month:
    start: datetime
    end: date
    plan: Plan
    has_fee: bool


def anniversary(start: date, months: int) -> date:
    """A subscription of January 31 renews on February 28, and then on March 31."""
    year, month = divmod(start.year * 12 + start.month - 1 + months, 12)
    return date(year, month + 1, min(start.day, calendar.monthrange(year, month + 1)[1]))


def start_of_day(day: date, zone: ZoneInfo) -> datetime:
    """Midnight, or 01:00 where summer time skips midnight."""
    return datetime.combine(day, time(), zone).astimezone(timezone.utc).astimezone(zone).replace(tzinfo=None)


def billing_months(history: list[Subscription], until: date) -> Iterator[Month]:
    """The months that start by `until`. Months continue after a cancellation, because adjustments still arrive."""
    ends = [row.start for row in history[1:]] + [date.max]
    for row, end in zip(history, ends):
        for number in itertools.count():
            day = anniversary(row.start, number)
            if day >= end or day > until:
                break
            start = start_of_day(day, row.zone)
            has_fee = row.cancelled is None or start < row.cancelled
            yield Month(start, min(anniversary(row.start, number + 1), end), row.plan, has_fee)


@cache
def find_zone(text: str) -> ZoneInfo:
    for name in available_timezones():
        if name.lower() == text.lower():
            return ZoneInfo(name)
    raise ValueError(f"unknown tz {text!r}; write a name such as Europe/Berlin or UTC")


def parse_row(header: list[str], cells: list[str]) -> Subscription:
    if "".join(cells[len(header) :]).strip():
        raise ValueError("the row has more cells than the header; quote cells that contain the delimiter")
    row = dict(itertools.zip_longest(header, map(trim, cells), fillvalue=""))
    if not row["tenant"]:
        raise ValueError("the tenant is empty; name the tenant in every row")
    if "\N{REPLACEMENT CHARACTER}" in row["tenant"]:
        raise ValueError("the tenant is not UTF-8; save the file as CSV UTF-8")
    if any(character < " " for character in row["tenant"]):
        raise ValueError("the tenant has a control character, such as a tab or a line break; remove it")
    zone = find_zone(row["tz"])
    start = parse_date(row["start"], zone).date()
    if start.year < 1970:
        raise ValueError(f"start is {start}, but must be in 1970 or later")
    cancelled = None if row["cancelled"].lower() in NOT_CANCELLED else parse_date(row["cancelled"], zone)
    if cancelled and cancelled.date() < start:
        raise ValueError("cancelled is before start; add a new row for a customer who returns")
    name = row.get("plan") or DEFAULT_PLAN
    plan = PLANS.get(name) or PLANS.get(name.lower())
    if not plan:
        raise ValueError(f"unknown plan {name!r}; prices.py has {', '.join(PLANS)}")
    return Subscription(start, zone, cancelled, plan)


def add_row(history: list[Subscription], row: Subscription) -> None:
    if row in history:
        return
    if any(other.start == row.start for other in history):
        raise ValueError(f"another row also starts on {row.start}; keep one of the two")
    if history and history[0].zone != row.zone:
        raise ValueError(f"tz must be {history[0].zone}, as in the tenant's other rows")
    history.append(row)
    history.sort(key=lambda subscription: subscription.start)


def read_histories(
    content: bytes, billed: Container[str]
) -> tuple[dict[str, list[Subscription]], list[tuple[str, str]]]:
    """The rows of each tenant, oldest first, and the tenant and error of each bad row."""
    header, rows = read_table(content, REQUIRED_COLUMNS)
    for column in [*REQUIRED_COLUMNS, "plan"]:
        if header.count(column) > 1:
            raise ValueError(f"several columns are named {column}; keep one")
    histories: dict[str, list[Subscription]] = {}
    errors = []
    for number, cells in rows.items():
        name = dict(zip(header, cells)).get("tenant", "")
        # Trimming a name that has books would bill all its months again, under new keys.
        tenant = name if name in billed else trim(name)
        try:
            add_row(histories.setdefault(tenant, []), parse_row(header, cells))
        except ValueError as error:
            errors.append((tenant, f"line {number}: {error}"))
    for tenant, _ in errors:
        histories.pop(tenant, None)
    return histories, errors
