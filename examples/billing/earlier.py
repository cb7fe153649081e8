"""Recognises the lines that earlier releases priced wrongly. Those lines keep their amounts, and are reported."""

import itertools
from collections.abc import Iterator
from dataclasses import replace
from decimal import Decimal
from typing import Any, Optional

from groups import Tiers, plan_dimensions, priced_dimensions
from invoices import Charge, Closing
from price_list import GROUP_BY, Plan, exact_number

CENT = Decimal("0.01")
# A float is this close to its price, so it matters only where an amount ends in exactly half a cent.
FLOAT_ERROR = Decimal("1e-16")


def former_group_by(closing: Closing, previous: Optional[Closing], plan: Plan) -> list[str]:
    """The GROUP_BY of an issued period that has no record. An inherited --by is no proof of GROUP_BY."""
    explained = {*plan_dimensions(plan.tiers), *(previous.by if previous else [])}
    return [name for name in closing.by if name in GROUP_BY or name not in explained]


def former_total(plan: Plan, row: dict[str, Any], shared: dict[tuple[Any, ...], Decimal]) -> Decimal:
    """Tiers started again for every dimension, except those that only another meter's prices used."""
    foreign = {*plan_dimensions(plan.tiers)} - {*GROUP_BY, *priced_dimensions(plan.tiers[row["meter"]])}
    key = (row["meter"], row["from"], frozenset(pair for pair in row["dimensions"].items() if pair[0] not in foreign))
    shared[key] = shared.get(key, Decimal(0)) + Decimal(row["value"])
    return shared[key]


def former_amounts(charge: Charge, total: Decimal) -> Iterator[Decimal]:
    """The amounts under these tiers, also if they were written with floats or with upper bounds."""
    ordered = sorted(charge.tiers)
    spellings: list[Tiers] = [ordered]
    if len(ordered) > 1:
        spellings.append([(upper, price) for (_, price), (upper, _) in zip(ordered, ordered[1:])])
    for tiers in spellings:
        floats = [(threshold, str(Decimal(price) * (1 - FLOAT_ERROR))) for threshold, price in tiers]
        plans = [replace(charge.plan, tiers={charge.item: each}) for each in (tiers, floats)]
        for after, before in itertools.product(plans, plans):
            yield after.price(charge.item, total) - before.price(charge.item, total - charge.quantity)


def mispriced(charges: dict[str, Charge], issued: dict[str, str]) -> dict[str, str]:
    """The right amount of each issued line that a known fault explains. Other differences are edits of the past."""
    due: dict[str, str] = {}
    shared: dict[tuple[Any, ...], Decimal] = {}
    for key, charge in charges.items():
        total = former_total(charge.plan, charge.row, shared) if charge.row else None
        if key not in issued or issued[key] == str(charge.amount):
            continue
        amount = exact_number(issued[key])
        if total is not None:
            is_explained = amount in set(former_amounts(charge, total))
        else:
            # A fee was printed as it was written, even as "5,00" or with the error of a float.
            is_explained = amount is None or abs(amount - charge.amount) < CENT
        if is_explained:
            due[key] = str(charge.amount)
    return due
