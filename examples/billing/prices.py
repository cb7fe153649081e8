"""The price list of each plan. To change a price, add a plan: adjustments of old periods still need the old one."""

from dataclasses import dataclass
from decimal import ROUND_HALF_UP, Decimal

from groups import By, Price


@dataclass(frozen=True)
class Plan:
    monthly_fee: Decimal
    # Graduated tiers for each --meter: the units above each threshold have its price.
    tiers: dict[str, Price]

    def price(self, meter: str, quantity: Decimal) -> Decimal:
        """The price of a whole period's quantity, rounded to cents."""
        amount, tiers = Decimal(0), self.tiers[meter]
        assert not isinstance(tiers, By), "the caller selects the group's tiers"
        for threshold, unit_price in sorted(tiers, reverse=True):
            if quantity > threshold:
                amount += (quantity - threshold) * Decimal(unit_price)
                quantity = Decimal(threshold)
        return amount.quantize(Decimal("0.01"), ROUND_HALF_UP)


PLANS = {
    "standard": Plan(
        monthly_fee=Decimal("20.00"),
        tiers={
            "tokens": [(0, "0"), (1_000, "0.01"), (10_000, "0.005")],
            "tokens:distinct:user": [(0, "0"), (1, "5")],
        },
    ),
    "pro": Plan(
        monthly_fee=Decimal("100.00"),
        tiers={
            "tokens": [(0, "0"), (10_000, "0.004")],
            "tokens:distinct:user": [(0, "0"), (5, "4")],
            "gb:max": [(0, "0.10")],
        },
    ),
    "models": Plan(
        monthly_fee=Decimal("50.00"),
        tiers={"tokens": By("model", {"large": [(0, "0.03"), (10_000, "0.02")], "small": [(0, "0.002")]})},
    ),
}
# The plan of a row that names none.
DEFAULT_PLAN = "standard"
# Dimensions for --by in all plans, such as ["region"]. Each group has a line, and goes through the tiers separately.
GROUP_BY: list[str] = []
# Meters that no plan prices on purpose, such as ["latency", "credits"]. Any other unpriced meter is an error.
FREE_METERS: list[str] = []
# Tenants that need no subscription, such as ["demo", "trial-*"]. Any other tenant with usage needs a row.
FREE_TENANTS: list[str] = []
