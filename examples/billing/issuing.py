"""Reconciles a customer's priced closings with the record. An issued line keeps its key and its amount."""

from books import Books, Pricing
from earlier import former_group_by, mispriced
from groups import plan_dimensions
from invoices import Charge, Closing, GroupBy, Line, amounts, closed_months, make_invoices, negative_totals, plans_until
from months import Month
from price_list import GROUP_BY
from subscriptions import Subscription


def period_groups(closings: list[Closing], months: list[Month], recorded: GroupBy, earlier: list[Closing]) -> GroupBy:
    """A period keeps the GROUP_BY of its first invoice, so that an edit reprices neither lines nor adjustments."""
    groups = {}
    for previous, closing in zip([None, *closings], closings):
        if closing in earlier:
            groups[closing.start] = former_group_by(closing, previous, plans_until(months, closing.start)[-1])
        else:
            groups[closing.start] = recorded.get(closing.start, [name for name in closing.by if name in GROUP_BY])
    return groups


def report(books: Books, key: str, issued: str, charge: Charge, group_by: GroupBy) -> str:
    message = f"{key} was issued as {issued}, but should be {charge.amount}; "
    message += f"bill or refund the difference, and then delete {books.issued}"
    explained = {*group_by.get(charge.period, []), *plan_dimensions(charge.plan.tiers)}
    if charge.row and (doubtful := charge.row["dimensions"].keys() - explained):
        names = " or ".join(map(repr, sorted(doubtful)))
        message += f". But if GROUP_BY had {names} then, add that name to {charge.period} in {books.pricing} instead"
    return message


def issue(books: Books, history: list[Subscription], closings: list[Closing]) -> tuple[list[Line], list[str]]:
    """Records the lines of all closings, and returns the lines and the warnings."""
    issued, recorded = books.read_issued(), books.read_pricing()
    months = closed_months(history, closings, books.billed(closings))
    # Earlier releases recorded no pricing. Their faults are looked for only once, so later edits are still refused.
    earlier = [closing for closing in closings if closing.end in issued and closing.start not in recorded.group_by]
    group_by = period_groups(closings, months, recorded.group_by, earlier)
    priced = make_invoices(books.tenant, months, closings, group_by)
    known = recorded.due | mispriced(priced.charges, amounts(issued[closing.end] for closing in earlier))
    lines = [line for invoice in priced.invoices.values() for line in invoice]
    issued_amounts, due = amounts(issued.values()), {}
    for line in lines:
        key, amount = line["key"], line["amount"]
        if known.get(key) == amount and issued_amounts.get(key, amount) != amount:
            due[key], line["amount"] = amount, issued_amounts[key]
    books.issue(priced.invoices, Pricing(group_by, due))
    reports = [report(books, key, issued_amounts[key], priced.charges[key], group_by) for key in due]
    return lines, [*reports, *negative_totals(priced.totals)]
