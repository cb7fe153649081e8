"""Loads and checks prices.py, which users keep across releases. A plan with a fault prices nothing."""

import re
import sys
import traceback
from collections.abc import Collection, Mapping
from decimal import Context, Decimal, InvalidOperation
from typing import Optional

from groups import By

try:
    import prices
    from prices import DEFAULT_PLAN, GROUP_BY, PLANS, Plan
except InvalidOperation as error:
    frame = traceback.extract_tb(error.__traceback__)[-1]
    sys.exit(f'prices.py, line {frame.lineno}: write numbers like "1234.50" in this plan: {frame.line}')

# The other modules import these names from here, so that prices.py is always loaded by the lines above.
__all__ = ["DEFAULT_PLAN", "FREE_METERS", "GROUP_BY", "PLANS", "Plan"]
# A price list may omit these two.
FREE_METERS: list[str] = getattr(prices, "FREE_METERS", [])
FREE_TENANTS: list[str] = getattr(prices, "FREE_TENANTS", [])

# The service's rules for the names of meters and dimensions.
NAME = r"[^,:/=\x00-\x1f\x7f-\x9f]{1,64}"
METER = re.compile(rf"{NAME}(:max|:latest|:distinct:{NAME})?")
# A float is accurate to 15 digits. If those are a number of at most 10 digits, the further digits are its error.
FLOAT_DIGITS, WRITTEN_DIGITS_MAX = 15, 10
# Such a number stands for infinity, as sys.maxsize does.
ENDLESS = 10**15
TIERS = 'tiers like [(0, "0.02"), (1000, "0.01")], where the units above each threshold have its price'


def exact_number(value: object) -> Optional[Decimal]:
    """The value, or None if the value is no finite number."""
    if isinstance(value, bool) or not isinstance(value, (str, int, float, Decimal)):
        return None
    try:
        number = Decimal(value)
    except InvalidOperation:
        return None
    return number if number.is_finite() else None


def is_cents(amount: Decimal) -> bool:
    return 100 % amount.as_integer_ratio()[1] == 0


def is_list(value: object) -> bool:
    return isinstance(value, Collection) and not isinstance(value, (str, bytes, Mapping))


def is_name(value: object) -> bool:
    return isinstance(value, str) and re.fullmatch(NAME, value) is not None


def check_unit_price(price: object, where: str) -> None:
    number = exact_number(price)
    if number is None or number.copy_abs() >= ENDLESS:
        raise ValueError(f'{where} has the price {price!r}; write a number in quotes, with a point, like "0.5"')
    meant = number.normalize(Context(prec=FLOAT_DIGITS))
    if not isinstance(price, str) and meant != number and len(meant.as_tuple().digits) <= WRITTEN_DIGITS_MAX:
        raise ValueError(f'{where} has a price from a float, which can round to the wrong cent; write "{meant:f}"')


def check_tiers(tiers: object, where: str) -> None:
    pairs = list(tiers) if isinstance(tiers, Collection) and is_list(tiers) else []
    # Python cannot sort a mixture of lists and tuples.
    is_uniform = any(all(isinstance(pair, kind) for pair in pairs) for kind in (tuple, list))
    if not pairs or not is_uniform or any(len(pair) != 2 for pair in pairs):
        raise ValueError(f"{where} has {tiers!r}; write {TIERS}")
    for threshold, price in pairs:
        if not isinstance(threshold, (int, Decimal)) or exact_number(threshold) is None or threshold < 0:
            raise ValueError(f"{where} has the threshold {threshold!r}; write whole numbers from 0 on, in {TIERS}")
        check_unit_price(price, where)
    thresholds, unit_prices = {threshold for threshold, _ in pairs}, {price for _, price in pairs}
    has_decimal_thresholds = all(isinstance(each, Decimal) for each in thresholds)
    has_counting_prices = 0 in unit_prices and all(isinstance(each, int) for each in unit_prices)
    if has_decimal_thresholds and has_counting_prices and any(each != int(each) for each in thresholds):
        raise ValueError(f"{where} seems to have its prices before its thresholds; write {TIERS}")
    if len(thresholds) < len(pairs):
        raise ValueError(f"{where} has two tiers with the same threshold; keep one")
    if min(thresholds) > 0 and max(thresholds) >= ENDLESS:
        raise ValueError(f"{where} seems to have upper bounds; write {TIERS}")
    if min(thresholds) > 0 and len(thresholds) > 1:
        doubt = f"{where} would be free up to {min(thresholds)}, because thresholds are lower bounds"
        raise ValueError(f'{doubt}; if that is right, add the tier (0, "0"), and otherwise write {TIERS}')


def check_price(price: object, meter: str, where: str) -> None:
    if isinstance(price, Mapping):
        raise ValueError(f'the prices of {where} name no dimension; write By("model", {{...}}), or {TIERS}')
    if not isinstance(price, By):
        return check_tiers(price, where)
    if ":" in meter:
        raise ValueError(f"only sums have groups; give {meter} one list of tiers")
    if not is_name(price.dimension) or not isinstance(price.prices, Mapping):
        raise ValueError(f'{where} has {price!r}; write one dimension and its prices, like By("model", {{...}})')
    for value, inner in price.prices.items():
        if value is not None and not (isinstance(value, str) and value):
            raise ValueError(f"{where} has the key {value!r}; write text, or None for usage without {price.dimension}")
        check_price(inner, meter, f"{where}, {price.dimension}={value!r}")


def check_plan(plan: object) -> None:
    if not isinstance(plan, Plan) or not isinstance(plan.tiers, Mapping):
        raise ValueError("write Plan(monthly_fee=..., tiers={...}), with tiers={} for a plan without meters")
    fee = exact_number(str(plan.monthly_fee))
    if fee is None or not is_cents(fee):
        raise ValueError(f'the fee is {plan.monthly_fee!r}; write whole cents in quotes, like Decimal("19.99")')
    for meter, price in plan.tiers.items():
        if not isinstance(meter, str) or not METER.fullmatch(meter):
            raise ValueError(f"{meter!r} is no meter; write NAME, NAME:max, NAME:latest or NAME:distinct:DIMENSION")
        check_price(price, meter, meter)


def plan_fault(plan: object) -> Optional[str]:
    """The plan's first fault, with its remedy."""
    try:
        check_plan(plan)
    except ValueError as error:
        return str(error)
    return None


def meter_name(charge: str) -> str:
    """The meter without its measure, such as gb for gb:max."""
    return charge.partition(":")[0]


def priced_meters() -> set[str]:
    """Includes the meters of a plan with a fault, so that the fault stops no other plan's customers."""
    tables = [plan.tiers for plan in PLANS.values() if isinstance(plan, Plan) and isinstance(plan.tiers, Mapping)]
    return set(filter(is_name, (meter_name(str(charge)) for tiers in tables for charge in tiers)))


def is_free_tenant(tenant: str) -> bool:
    return any(tenant.startswith(name[:-1]) if name.endswith("*") else tenant == name for name in FREE_TENANTS)


def check_settings() -> None:
    """Checks what all plans depend on."""
    if not isinstance(PLANS, Mapping) or not all(isinstance(name, str) for name in [*PLANS, DEFAULT_PLAN]):
        raise ValueError('name each plan in PLANS, and DEFAULT_PLAN, with text like "standard"')
    if not is_list(GROUP_BY) or not all(map(is_name, GROUP_BY)):
        raise ValueError(f'GROUP_BY is {GROUP_BY!r}; write a list of dimensions, like ["region", "model"] or []')
    if not is_list(FREE_METERS) or not all(map(is_name, FREE_METERS)):
        raise ValueError(f'FREE_METERS is {FREE_METERS!r}; write a list of meters without measures, like ["latency"]')
    if not is_list(FREE_TENANTS) or not all(isinstance(name, str) for name in FREE_TENANTS):
        raise ValueError(f'FREE_TENANTS is {FREE_TENANTS!r}; write a list of tenants, like ["demo", "trial-*"]')
