"""Closes each subscription's due periods, and prints the invoice lines of all closings as NDJSON."""

import argparse
import csv
import decimal
import json
import os
import sys
from datetime import date, datetime
from pathlib import Path
from typing import Optional

from books import Books, billed_tenants
from invoices import Closing, Line, local
from issuing import issue
from months import billing_months
from price_list import PLANS, check_settings, plan_fault
from service import timestamp
from subscriptions import Subscription, other_spellings, read_histories
from unbilled import check_manual_closings, unsubscribed

# Python's default of 28 digits would round the largest totals.
PRECISION_DIGITS = 100
# The books have user ids and amounts, so only their owner may read them.
PRIVATE_UMASK = 0o077


def warn(tenant: str, message: str) -> None:
    print(f"tenant {tenant!r}: warning: {message}", file=sys.stderr)


def check_spelling(books: Books, others: set[str], listed: set[str], with_books: set[str]) -> None:
    """The service tells north from North, so only the operator knows whether they are one customer."""
    message = f"the name is also spelled {' and '.join(map(repr, sorted(others)))} in the rows or the books"
    if others and books.tenant not in with_books:
        raise ValueError(f"{message}; use one spelling, or create the folder {books.folder} for a separate customer")
    if others and not books.closing_paths():
        books.separate.touch()
    alike = [Books(books.folder.parent, tenant) for tenant in [books.tenant, *others]]
    if others - with_books:
        warn(books.tenant, f"{message}; months are closed up to that spelling's first row, and later months wait")
    elif others & listed and not any(each.separate.exists() or not each.closing_paths() for each in alike):
        warn(books.tenant, f"{message}; each is billed as a customer. If that is right, create {books.separate}")


def check_rows(books: Books, history: list[Subscription], closings: list[Closing]) -> None:
    """Refuses a doubtful row, but only warns about what is billed already."""
    closed_until = local(closings[-1].end).date() if closings else date.min
    for row in history:
        if row.ignored_plan and row.start >= closed_until:
            raise ValueError(row.ignored_plan)
        if row.ignored_plan:
            warn(books.tenant, f"{row.ignored_plan}. Keep this row's billed plan, and change the plan in a new row")
    for month in billing_months(history, closed_until, books.billed(closings)):
        if month.is_overcharged:
            remedy = f"refund the fee, and then delete {books.issued}"
            warn(books.tenant, f"the fee of {month.start.date()} was issued, but its row ends by the renewal; {remedy}")


def check_prices() -> None:
    """A plan with a fault stops only the customers whose rows name that plan."""
    try:
        check_settings()
    except ValueError as error:
        sys.exit(f"prices.py: {error}")
    for name, plan in PLANS.items():
        if fault := plan_fault(plan):
            print(f"prices.py: plan {name!r}: {fault}", file=sys.stderr)


def bill(books: Books, history: list[Subscription], today: date, final_before: Optional[datetime]) -> list[Line]:
    # A closing cannot be undone, so first check the rows against the existing books.
    closings = books.closings()
    check_rows(books, history, closings)
    check_manual_closings(books, history, closings)
    issue(books, history, closings)
    for message in books.close_due(history, today, final_before):
        warn(books.tenant, message)
    lines, warnings = issue(books, history, books.closings())
    for message in warnings:
        warn(books.tenant, message)
    return lines


def delete_final_entries(root: Path) -> bool:
    """Covers every folder, because customers without a valid row have entries too. Returns whether all succeeded."""
    succeeded = True
    for tenant in sorted(billed_tenants(root)):
        try:
            Books(root, tenant).delete_final_entries()
        except (OSError, ValueError) as error:
            print(f"tenant {tenant!r}: cannot delete the entries: {error}", file=sys.stderr)
            succeeded = False
    return succeeded


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("subscriptions", type=Path, help="CSV with tenant, start, tz, cancelled and optionally plan")
    parser.add_argument("books", type=Path, help="directory with a folder for each tenant")
    parser.add_argument("--today", type=date.fromisoformat, help="close only the periods that end by this date")
    final_help = "stop adjusting the periods that start before this date; this cannot be undone"
    parser.add_argument("--final-before", type=timestamp, help=final_help)
    parser.add_argument("--delete-final-entries", action="store_true", help="delete final closings' readings for good")
    args = parser.parse_args()
    if args.final_before and args.final_before.date() > (args.today or date.today()):
        parser.error("--final-before is in the future, and would make every period final")
    return args


def main() -> None:
    args = parse_arguments()
    decimal.getcontext().prec = PRECISION_DIGITS
    os.umask(PRIVATE_UMASK)
    check_prices()
    try:
        with_books = billed_tenants(args.books)
        histories, errors = read_histories(args.subscriptions.read_bytes(), with_books)
    except (OSError, ValueError, csv.Error) as error:
        sys.exit(f"{args.subscriptions}: {error}")
    listed = {*histories, *dict(errors)}
    spellings = other_spellings(listed | with_books)
    for tenant, history in histories.items():
        books, until = Books(args.books, tenant), args.today or datetime.now(history[0].zone).date()
        for other in spellings[tenant] - with_books:
            # The rows of a refused spelling may be this customer's change of plan.
            until = min(until, histories[other][0].start if other in histories else date.min)
        try:
            check_spelling(books, spellings[tenant], listed, with_books)
            lines = bill(books, history, until, args.final_before)
        except (OSError, ValueError) as error:
            errors.append((tenant, str(error)))
            continue
        for line in lines:
            print(json.dumps(line))
    failed = args.delete_final_entries and not delete_final_entries(args.books)
    try:
        errors += unsubscribed(args.books, listed, args.today or date.today())
    except (OSError, ValueError) as error:
        print(f"cannot look for tenants without a subscription: {error}", file=sys.stderr)
        failed = True
    for tenant, message in errors:
        print(f"tenant {tenant!r}: {message}", file=sys.stderr)
    if errors:
        sys.exit(f"not billed: {', '.join(dict(errors))}")
    if failed:
        sys.exit(1)


if __name__ == "__main__":
    main()
