"""The day or the billing month that contains a time.

Invariant: consecutive periods neither overlap nor leave a gap, whatever the length of a month or a day.
"""

from __future__ import annotations

from calendar import monthrange
from datetime import date, datetime, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo


def zone(tz: str | None) -> tzinfo:
    # UTC must work on a system without a time zone database.
    if tz is None or tz == "UTC":
        return timezone.utc
    if not isinstance(tz, str):
        raise TypeError(f'tz must be a name such as "Europe/Berlin", not {type(tz).__name__}')
    try:
        offset = datetime.strptime(tz, "%z").tzinfo if tz.startswith(("+", "-")) else None
        return offset or ZoneInfo(tz)
    except (KeyError, ValueError, OSError):
        raise ValueError(
            f'unknown time zone {tz!r:.80}; use a name such as "Europe/Berlin", '
            "and install the package tzdata if this system has no time zone database"
        ) from None


def containing(time: datetime, tz: str | None, first_day: int | None) -> tuple[datetime, datetime]:
    """Return the start and end of the month that begins on `first_day`, or without `first_day` of the day."""
    local = zone(tz)
    today = time.astimezone(local).date()
    days = [today + timedelta(n) if first_day is None else _in_month(today, n, first_day) for n in range(-1, 3)]
    starts = [datetime(it.year, it.month, it.day, tzinfo=local).astimezone(timezone.utc) for it in days]
    return max(it for it in starts if it <= time), min(it for it in starts if it > time)


def _in_month(today: date, months_later: int, day: int) -> date:
    year, index = divmod(today.year * 12 + today.month - 1 + months_later, 12)
    return date(year, index + 1, min(day, monthrange(year, index + 1)[1]))
