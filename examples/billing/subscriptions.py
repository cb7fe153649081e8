"""Each customer's history of subscriptions. A customer with a bad row has no history, rather than a partial one."""

import itertools
import re
import unicodedata
from collections.abc import Container, Iterable
from dataclasses import dataclass, field
from datetime import date, datetime, time
from functools import cache
from typing import Optional
from zoneinfo import ZoneInfo, available_timezones

from price_list import DEFAULT_PLAN, PLANS, Plan, plan_fault
from spreadsheet import parse_date, read_table, trim

REQUIRED_COLUMNS = ["tenant", "start", "tz", "cancelled"]
NOT_CANCELLED = {"", "-", "null", "none", "n/a", "na", "nan", "nat", "\\n"}
# Matches plan_id, "subscription plan" and the like, but not planned_seats.
PLAN_LIKE_COLUMN = re.compile(r"(plan|tier|tariff?|product|package)(s|id|name|code|type)?(?![a-z])|price.?id")


@dataclass(frozen=True)
class Subscription:
    """A row, which applies until the customer's next row starts. Times are local to `zone`."""

    start: date
    zone: ZoneInfo
    cancelled: Optional[datetime]
    plan: Plan
    start_time: time = field(compare=False)
    # A message, if the row has the default plan although another column seems to name a plan.
    ignored_plan: Optional[str] = field(compare=False)


@cache
def find_zone(text: str) -> ZoneInfo:
    for name in available_timezones():
        if name.lower() == text.lower():
            return ZoneInfo(name)
    raise ValueError(f"unknown tz {text!r}; write a name such as Europe/Berlin or UTC")


def ignored_plan(row: dict[str, str], line: int) -> Optional[str]:
    if "plan" in row:
        return None
    plans = {name.lower() for name in PLANS}
    for column, cell in row.items():
        names_plan = column not in REQUIRED_COLUMNS and (PLAN_LIKE_COLUMN.search(column) or cell.lower() in plans)
        if names_plan and cell.lower() not in ("", DEFAULT_PLAN.lower()):
            return (
                f"line {line}: the column {column!r} has {cell!r}, but without a column 'plan' the plan is "
                f"{DEFAULT_PLAN}; rename the column to 'plan', or add an empty column 'plan'"
            )
    return None


def parse_row(header: list[str], cells: list[str], line: int) -> Subscription:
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
    started = parse_date(row["start"], zone)
    start = started.date()
    if start.year < 1970:
        raise ValueError(f"start is {start}, but must be in 1970 or later")
    cancelled = None if row["cancelled"].lower() in NOT_CANCELLED else parse_date(row["cancelled"], zone)
    if cancelled and cancelled.date() < start:
        raise ValueError("cancelled is before start; add a new row for a customer who returns")
    name = row.get("plan") or DEFAULT_PLAN
    plan = PLANS.get(name) or PLANS.get(name.lower())
    if not plan:
        raise ValueError(f"unknown plan {name!r}; prices.py has {', '.join(PLANS)}")
    if plan_fault(plan):
        raise ValueError(f"the plan {name!r} has a fault; correct prices.py as described above")
    return Subscription(start, zone, cancelled, plan, started.time(), ignored_plan(row, line))


def add_row(history: list[Subscription], row: Subscription) -> None:
    if row in history:
        return
    if any(other.start == row.start for other in history):
        raise ValueError(f"another row also starts on {row.start}; keep one of the two")
    if history and history[0].zone != row.zone:
        raise ValueError(f"tz must be {history[0].zone}, as in the tenant's other rows")
    history.append(row)
    history.sort(key=lambda subscription: subscription.start)


def other_spellings(tenants: Iterable[str]) -> dict[str, set[str]]:
    """For each tenant, the others that differ only in case, spaces, invisible characters or Unicode form."""
    groups: dict[str, set[str]] = {}
    for tenant in tenants:
        folded = unicodedata.normalize("NFKC", tenant).casefold()
        visible = "".join(character for character in folded if unicodedata.category(character) != "Cf")
        groups.setdefault(" ".join(visible.split()), set()).add(tenant)
    return {tenant: group - {tenant} for group in groups.values() for tenant in group}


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
            add_row(histories.setdefault(tenant, []), parse_row(header, cells, number))
        except ValueError as error:
            errors.append((tenant, f"line {number}: {error}"))
    for tenant, _ in errors:
        histories.pop(tenant, None)
    return histories, errors
