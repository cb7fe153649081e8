"""A customer's billing months. Months leave no gap, and a renewal or fee that is in the books stays as it is."""

import calendar
import itertools
from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta, timezone
from zoneinfo import ZoneInfo

from price_list import Plan
from subscriptions import Subscription

# A payment provider may record the end of a subscription this long after the renewal.
PROVIDER_DELAY = timedelta(minutes=1)
# Headcount may have closed a month with zone data that is this much older than Python's.
FORMER_RULES_DAYS = 12 * 366


@dataclass(frozen=True)
class Month:
    start: datetime
    end: date
    plan: Plan
    has_fee: bool
    # The fee was issued, although the row had ended by the renewal.
    is_overcharged: bool


@dataclass(frozen=True)
class Billed:
    """What the books have fixed: the end of each closing by its local time, and the first day of each issued fee."""

    closing_ends: Mapping[datetime, datetime]
    fee_days: Container[date]


def anniversary(start: date, months: int, renewal_day: int) -> date:
    """A subscription with the renewal day 31 renews on February 28, and then on March 31."""
    year, month = divmod(start.year * 12 + start.month - 1 + months, 12)
    return date(year, month + 1, min(renewal_day, calendar.monthrange(year, month + 1)[1]))


def start_by_rules(day: date, zone: ZoneInfo) -> datetime:
    """Midnight, or 01:00 where summer time skips midnight."""
    return datetime.combine(day, time(), zone).astimezone(timezone.utc).astimezone(zone).replace(tzinfo=None)


def start_of_day(day: date, zone: ZoneInfo, billed: Billed) -> datetime:
    """The books decide, because Headcount's zone data and Python's may disagree on whether a midnight is skipped."""
    midnight, one = datetime.combine(day, time()), datetime.combine(day, time(1))
    if midnight in billed.closing_ends:
        return midnight
    if one in billed.closing_ends:
        # A manual closing can end at 01:00 too, so the zone must give a reason.
        is_pythons_midnight = billed.closing_ends[one] == midnight.replace(tzinfo=zone).astimezone(timezone.utc)
        earlier_days = (day - timedelta(days) for days in range(FORMER_RULES_DAYS))
        if is_pythons_midnight or any(start_by_rules(earlier, zone).hour == 1 for earlier in earlier_days):
            return one
    return start_by_rules(day, zone)


def is_subscribed(row: Subscription, renewal: date) -> bool:
    if row.cancelled is None:
        return True
    if renewal == row.start:
        return datetime.combine(row.start, row.start_time) < row.cancelled
    if row.start_time == time():
        return renewal < row.cancelled.date()
    # A provider renews at the same local time or at the same time in UTC, which differ after a change of summer time.
    in_utc = datetime.combine(row.start, row.start_time, row.zone).astimezone(timezone.utc) + (renewal - row.start)
    renewed = max(datetime.combine(renewal, row.start_time), in_utc.astimezone(row.zone).replace(tzinfo=None))
    return renewed + PROVIDER_DELAY < row.cancelled


def renewal_days(history: list[Subscription]) -> Iterator[int]:
    """The day of the month on which each row renews. A row that starts as a paid month ends inherits the day."""
    day = history[0].start.day
    yield day
    for previous, row in zip(history, history[1:]):
        is_renewal = row.start == anniversary(row.start, 0, day)
        if not (is_renewal and is_subscribed(previous, anniversary(row.start, -1, day))):
            day = row.start.day
        yield day


def first_day(row: Subscription, number: int, renewal_day: int, billed: Billed) -> date:
    """Books of Headcount 0.7 renewed on the row's own day. Moving such a renewal would add a period of a day or so."""
    own_day = anniversary(row.start, number, row.start.day)
    is_fixed = own_day in billed.fee_days or start_of_day(own_day, row.zone, billed) in billed.closing_ends
    return own_day if is_fixed else anniversary(row.start, number, renewal_day)


def billing_months(history: list[Subscription], until: date, billed: Billed) -> Iterator[Month]:
    """The months that start by `until`. Months continue after a cancellation, because adjustments still arrive."""
    ends = [row.start for row in history[1:]] + [date.max]
    for row, end, renewal_day in zip(history, ends, renewal_days(history)):
        for number in itertools.count():
            day = first_day(row, number, renewal_day, billed)
            if day >= end or day > until:
                break
            start, renewal = start_of_day(day, row.zone, billed), anniversary(row.start, number, renewal_day)
            is_due = renewal < end and is_subscribed(row, renewal)
            # A cancellation before the month's start is an edit of the past, which `Books.issue` must notice.
            is_kept = day in billed.fee_days and (row.cancelled is None or start < row.cancelled)
            month_end = min(first_day(row, number + 1, renewal_day, billed), end)
            yield Month(start, month_end, row.plan, has_fee=is_due or is_kept, is_overcharged=is_kept and not is_due)
