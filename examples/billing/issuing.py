"""Reconciles a customer's priced closings with the record. An issued line keeps its key and its amount."""

from books import Books
from invoices import Closing, GroupBy, Line, closed_months, make_invoices, negative_totals
from price_list import GROUP_BY
from subscriptions import Subscription


def period_groups(closings: list[Closing], recorded: GroupBy) -> GroupBy:
    """A period keeps the GROUP_BY of its first invoice, so that an edit reprices neither lines nor adjustments."""
    return {
        closing.start: recorded.get(closing.start, [name for name in closing.by if name in GROUP_BY])
        for closing in closings
    }


def issue(books: Books, history: list[Subscription], closings: list[Closing]) -> tuple[list[Line], list[str]]:
    """Records the lines of all closings, and returns the lines and the warnings."""
    months = closed_months(history, closings, books.billed(closings))
    group_by = period_groups(closings, books.read_group_by())
    priced = make_invoices(books.tenant, months, closings, group_by)
    books.issue(priced.invoices, group_by)
    lines = [line for invoice in priced.invoices.values() for line in invoice]
    return lines, list(negative_totals(priced.totals))
