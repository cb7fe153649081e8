"""Prices a customer's closings. Keys are unique, and a later closing changes no line of an earlier one."""

from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass, field, replace
from datetime import datetime
from decimal import Decimal
from typing import Any, Optional
from urllib.parse import urlencode

from groups import Tiers, group_tiers
from months import Billed, Month, billing_months
from price_list import Plan
from subscriptions import Subscription

Line = dict[str, Any]
# The lines of each closing, by the closing's end.
Invoices = dict[str, list[Line]]
# The GROUP_BY of each period, by the period's start.
GroupBy = dict[str, list[str]]

# A folder's first closing needs a meter, even if the plan has none.
PLACEHOLDER_METER = "no-meter"
NO_PRICE_REMEDY = (
    "add one to prices.py, even if you have since corrected or voided these readings. "
    "Their closing is then billed at that price, and the next closing refunds what you corrected"
)


@dataclass(frozen=True)
class Closing:
    """`from`, `to`, `meters`, `by` and `final_before` of closing.json, and the rows of totals.ndjson."""

    start: str
    end: str
    meters: list[str]
    by: list[str]
    final_before: Optional[str]
    rows: list[dict[str, Any]]


@dataclass(frozen=True)
class Charge:
    item: str
    period: str
    key_period: str
    quantity: Decimal
    amount: Decimal
    # A fee has no dimensions.
    dimensions: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Pool:
    """The usage that goes through one list of tiers together."""

    meter: str
    period: str
    group: tuple[tuple[str, Optional[str]], ...]


@dataclass(frozen=True)
class Priced:
    invoices: Invoices
    totals: dict[Pool, Decimal]


def local(boundary: str) -> datetime:
    """The books write times in the customer's zone, so dropping the offset gives the local time."""
    return datetime.fromisoformat(boundary[:19])


def fees(closing: Closing, months: list[Month]) -> Iterator[Charge]:
    """A fee belongs to the closing in which its month starts. A manual closing can have no fee, or several."""
    due = [month for month in months if month.has_fee and local(closing.start) <= month.start < local(closing.end)]
    for number, month in enumerate(due):
        start = month.start.isoformat()
        # The first fee's key depends only on the closing, so a corrected start date cannot bill the fee again.
        key_period = closing.start if number == 0 else start
        # A price list may have the fee as text, or as another kind of number.
        yield Charge("fee", start, key_period, Decimal(1), Decimal(str(month.plan.monthly_fee)))


def plans_until(months: list[Month], start: str) -> list[Plan]:
    """The plans of the months so far. The last one prices the period that has this start."""
    return [month.plan for month in months if month.start.date() <= local(start).date()]


def describe(group: Iterable[tuple[str, Optional[str]]]) -> str:
    values = ", ".join(f"{name}={value!r}" for name, value in group)
    return f" with {values}" if values else ""


def find_tiers(plan: Plan, row: dict[str, Any], group_by: list[str]) -> tuple[Tiers, Pool]:
    """Only GROUP_BY and the dimensions that select the row's price separate a pool, whatever else splits the rows."""
    meter, group = row["meter"], row["dimensions"]
    tiers, names = group_tiers(plan.tiers[meter], group)
    if tiers is None:
        values = describe((name, group.get(name)) for name in names)
        message = f"the plan of {row['from'][:10]} has no price for {meter}{values}; {NO_PRICE_REMEDY}"
        if not group.keys() >= set(names):
            message += f". That period was closed without --by {','.join(names)}; new prices need a new plan and row"
        raise ValueError(message)
    separating = [name for name in group if name in names or name in group_by]
    return tiers, Pool(meter, row["from"], tuple((name, group[name]) for name in sorted(separating)))


def usage(closing: Closing, months: list[Month], group_by: GroupBy, totals: dict[Pool, Decimal]) -> Iterator[Charge]:
    """An adjustment is priced with its own period's plan, in the tiers that this period has reached."""
    for row in closing.rows:
        meter, period, value = row["meter"], row["from"], Decimal(row["value"])
        if not value:
            continue
        *former_plans, plan = plans_until(months, period)
        if meter in plan.tiers:
            tiers, pool = find_tiers(plan, row, group_by[period])
            total = totals[pool] = totals.get(pool, Decimal(0)) + value
            narrowed = replace(plan, tiers={meter: tiers})
            amount = narrowed.price(meter, total) - narrowed.price(meter, total - value)
            dimensions = {name: text for name, text in row["dimensions"].items() if text is not None}
            yield Charge(meter, period, period, value, amount, dimensions)
        # The books go on closing a former plan's meters, which the customer no longer pays for.
        elif meter != PLACEHOLDER_METER and not any(meter in former.tiers for former in former_plans):
            raise ValueError(f"the plan of {period[:10]} has no price for {meter}; {NO_PRICE_REMEDY}")


def negative_totals(totals: dict[Pool, Decimal]) -> Iterator[str]:
    for pool, total in totals.items():
        if total < 0:
            yield (
                f"{pool.meter}{describe(pool.group)} is negative ({total:f}) in the period from {pool.period[:10]}, "
                "and is priced as 0; to refund usage, date the negative reading in the period of that usage"
            )


def unique_key(tenant: str, closing: Closing, charge: Charge, taken: Container[str]) -> str:
    """The shortest free key. Closings are never rewritten, so every run assigns the same keys."""
    # Several closings can adjust one period, so the key names both the closing and the period.
    key = f"{tenant}/{closing.end[:10]}/{charge.item}/{charge.key_period[:10]}"
    if key in taken and charge.dimensions:
        key += "/" + urlencode(sorted(charge.dimensions.items()))
    if key in taken:
        # Manual closings can end on the same day.
        key += f"/{closing.end}/{charge.key_period}"
    assert key not in taken, "a closing has one row for each meter, period and group"
    return key


def closed_months(history: list[Subscription], closings: list[Closing], billed: Billed) -> list[Month]:
    if not closings:
        return []
    if local(closings[0].start).date() != history[0].start:
        raise ValueError(
            f"the books start on {closings[0].start[:10]}, but the first row on {history[0].start}; "
            "restore the original row, and add a new row for a return or a change of plan"
        )
    months = list(billing_months(history, local(closings[-1].end).date(), billed))
    # Books that were opened during the day still owe the first fee.
    months[0] = replace(months[0], start=local(closings[0].start))
    return months


def make_invoices(tenant: str, months: list[Month], closings: list[Closing], group_by: GroupBy) -> Priced:
    priced = Priced({closing.end: [] for closing in closings}, {})
    keys: set[str] = set()
    for closing in closings:
        for charge in [*fees(closing, months), *usage(closing, months, group_by, priced.totals)]:
            line: Line = {
                "key": unique_key(tenant, closing, charge, keys),
                "tenant": tenant,
                "invoice": closing.end[:10],
                "item": charge.item,
                "period": charge.period[:10],
                "quantity": f"{charge.quantity:f}",
                "amount": str(charge.amount),
            }
            if charge.dimensions:
                line["dimensions"] = charge.dimensions
            keys.add(line["key"])
            priced.invoices[closing.end].append(line)
    return priced


def amounts(invoices: Iterable[list[Line]]) -> dict[str, str]:
    return {line["key"]: line["amount"] for lines in invoices for line in lines}


def changes(issued: Invoices, current: Invoices) -> list[str]:
    """Describes each line that an issued invoice would gain, lose or reprice."""
    before, after = amounts(issued.values()), amounts(current.get(end, []) for end in issued)
    return [
        f"{key}: {before.get(key, 'no line')} becomes {after.get(key, 'no line')}"
        for key in before | after
        if before.get(key) != after.get(key)
    ]
