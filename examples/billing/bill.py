"""Closes each subscription's due periods, and prints the invoice lines of all closings as NDJSON."""

import argparse
import calendar
import csv
import json
import subprocess
import sys
from collections.abc import Iterator
from datetime import date, datetime
from decimal import ROUND_HALF_UP, Decimal
from pathlib import Path
from urllib.parse import quote
from zoneinfo import ZoneInfo

MONTHLY_FEE = Decimal("20.00")
# Graduated tiers for each --meter: the units above each threshold have its price.
TIERS = {
    "tokens": [(0, "0"), (1_000, "0.01"), (10_000, "0.005")],
    "tokens:distinct:user": [(0, "0"), (1, "5")],
}


def price(meter: str, quantity: Decimal) -> Decimal:
    """The price of a whole period's quantity, rounded to cents."""
    amount = Decimal(0)
    for threshold, unit_price in reversed(TIERS[meter]):
        if quantity > threshold:
            amount += (quantity - threshold) * Decimal(unit_price)
            quantity = Decimal(threshold)
    return amount.quantize(Decimal("0.01"), ROUND_HALF_UP)


def anniversary(start: date, months: int) -> date:
    """A subscription of January 31 renews on February 28, and then on March 31."""
    year, month = divmod(start.year * 12 + start.month - 1 + months, 12)
    return date(year, month + 1, min(start.day, calendar.monthrange(year, month + 1)[1]))


def closings(folder: Path) -> list[Path]:
    """The finished closings, oldest first."""
    return sorted(folder.glob("[0-9]*Z"))


def close_due(subscription: dict[str, str], folder: Path, today: date) -> bool:
    """Returns whether all due periods are closed. Cancelled subscriptions are closed too: adjustments still arrive."""
    start, months = date.fromisoformat(subscription["start"]), len(closings(folder))
    while (end := anniversary(start, months + 1)) <= today:
        command = ["headcount", "close", str(folder), "--tenant", subscription["tenant"], "--tz", subscription["tz"]]
        command += [f"--from={anniversary(start, months)}", f"--to={end}", *(f"--meter={meter}" for meter in TIERS)]
        if subprocess.run(command, stdout=subprocess.DEVNULL).returncode != 0:
            return False
        months += 1
    return True


def invoice_lines(subscription: dict[str, str], closing: Path) -> Iterator[dict[str, str]]:
    manifest = json.loads((closing / "closing.json").read_bytes())
    tenant, start, end = subscription["tenant"], manifest["from"][:10], manifest["to"][:10]

    def line(item: str, period: str, quantity: Decimal, amount: Decimal) -> dict[str, str]:
        # Several closings can adjust one period, so the key names both the closing and the period.
        names = {"tenant": tenant, "invoice": end, "item": item, "period": period}
        return {"key": "/".join(names.values()), **names, "quantity": f"{quantity:f}", "amount": str(amount)}

    if not subscription["cancelled"] or start < subscription["cancelled"]:
        yield line("fee", start, Decimal(1), MONTHLY_FEE)
    for row in map(json.loads, (closing / "totals.ndjson").read_bytes().splitlines()):
        meter, value, total = row["meter"], Decimal(row["value"]), Decimal(row["period_total"])
        if value:
            # An adjustment is priced in the tiers that its own period has reached.
            yield line(meter, row["from"][:10], value, price(meter, total) - price(meter, total - value))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("subscriptions", type=Path, help="CSV with the columns tenant, start, tz and cancelled")
    parser.add_argument("books", type=Path, help="directory with a folder for each tenant")
    parser.add_argument("--today", type=date.fromisoformat, help="close only the periods that end by this date")
    args, failed = parser.parse_args(), []
    with args.subscriptions.open(newline="", encoding="utf-8-sig") as file:
        for subscription in csv.DictReader(file):
            folder = args.books / f"tenant-{quote(subscription['tenant'], safe='')}"
            today = args.today or datetime.now(ZoneInfo(subscription["tz"])).date()
            if not close_due(subscription, folder, today):
                failed.append(subscription["tenant"])
                continue
            for closing in closings(folder):
                for line in invoice_lines(subscription, closing):
                    print(json.dumps(line))
    if failed:
        sys.exit(f"not billed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
