"""Finds usage that has a price, but that no invoice would have.

Invariant: a tenant with such usage is an error in every run, until it is billed or listed as free.
"""

from collections.abc import Container, Iterator
from datetime import date
from pathlib import Path

from books import Books, billed_tenants
from invoices import Closing, closed_months, plans_until
from price_list import FREE_METERS, is_free_tenant, meter_name, priced_meters
from service import tenants, timestamp, used_meter
from subscriptions import Subscription


def unsubscribed(root: Path, listed: Container[str], today: date) -> Iterator[tuple[str, str]]:
    """Each tenant without a row that has usage or adjustments which its books lack, with the error."""
    free = set(FREE_METERS) - priced_meters()
    remedy = "add a row, or add the tenant to FREE_TENANTS in prices.py"
    for tenant in sorted({*tenants(), *billed_tenants(root)}):
        if tenant in listed or is_free_tenant(tenant):
            continue
        try:
            books = Books(root, tenant)
            end = next((closing.end for closing in reversed(books.closings())), None)
            if meter := used_meter(tenant, lambda name: name not in free, timestamp(end) if end else None, str(today)):
                yield tenant, f"has usage of {meter!r}, but no subscription; {remedy}"
            elif end and (meter := books.unbilled_adjustment(end)):
                yield tenant, f"has late usage or refunds of {meter!r}, but no subscription; {remedy}"
        except (OSError, ValueError) as error:
            yield tenant, f"has no subscription, and cannot be checked for usage: {error}"


def check_manual_closings(books: Books, history: list[Subscription], closings: list[Closing]) -> None:
    """A manual closing inherits the meters of the former plan. Until it is priced, it can still be deleted."""
    priced = books.read_group_by()
    # Without a record, an earlier release may have printed the lines of any closing.
    if not priced:
        return
    months, issued = closed_months(history, closings, books.billed(closings)), books.read_issued()
    for path, closing in zip(books.closing_paths(), closings):
        if closing.start in priced or closing.end in issued:
            continue
        omitted = {meter_name(it) for it in plans_until(months, closing.start)[-1].tiers if it not in closing.meters}
        if omitted and (meter := used_meter(books.tenant, omitted.__contains__, timestamp(closing.start), closing.end)):
            raise ValueError(
                f"{path} omits usage of {meter!r} that the plan prices; "
                "delete that closing and all later ones, which are not invoiced yet, and run the program again"
            )
