"""The price list of each plan. To change a price, add a plan: adjustments of old periods still need the old one."""

from dataclasses import dataclass
from decimal import ROUND_HALF_UP, Decimal


@dataclass(frozen=True)
class Plan:
    monthly_fee: Decimal
    # Graduated tiers for each --meter: the units above each threshold have its price.
    tiers: dict[str, list[tuple[int, str]]]

    def price(self, meter: str, quantity: Decimal) -> Decimal:
        """The price of a whole period's quantity, rounded to cents."""
        amount = Decimal(0)
        for threshold, unit_price in sorted(self.tiers[meter], reverse=True):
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
}
# The plan of a row that names none.
DEFAULT_PLAN = "standard"
# Dimensions for --by, such as ["model"]. Each group has its own line, and goes through the tiers separately.
GROUP_BY: list[str] = []
