"""Prices that depend on a dimension, such as the model. A group without a price is an error, never free."""

from dataclasses import dataclass
from typing import Optional, Union

# Graduated tiers: the units above each threshold have its price.
Tiers = list[tuple[int, str]]
Price = Union[Tiers, "By"]


@dataclass(frozen=True)
class By:
    """A price for each value of a dimension. The key None prices the usage that lacks the dimension."""

    dimension: str
    prices: dict[Optional[str], Price]


def priced_dimensions(price: Price) -> list[str]:
    """The dimensions that a closing must group by, so that the meter can be priced."""
    if not isinstance(price, By):
        return []
    return [price.dimension, *(name for inner in price.prices.values() for name in priced_dimensions(inner))]


def plan_dimensions(prices: dict[str, Price]) -> list[str]:
    return [name for price in prices.values() for name in priced_dimensions(price)]


def group_tiers(price: Price, group: dict[str, Optional[str]]) -> tuple[Optional[Tiers], list[str]]:
    """The group's tiers, or None if the group has no price, and the dimensions that led there."""
    if not isinstance(price, By):
        return price, []
    inner = price.prices.get(group.get(price.dimension))
    tiers, names = group_tiers(inner, group) if inner else (None, [])
    return tiers, [price.dimension, *names]
