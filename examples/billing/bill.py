"""Closes each subscription's due periods, and prints the invoice lines of all closings as NDJSON."""

import argparse
import csv
import decimal
import json
import sys
from datetime import date, datetime
from pathlib import Path
from typing import Optional

from books import Books, billed_tenants, timestamp
from invoices import Line, make_invoices
from subscriptions import Subscription, read_histories

# Python's default of 28 digits would round the largest totals.
PRECISION_DIGITS = 100


def bill(books: Books, history: list[Subscription], today: date, final_before: Optional[datetime]) -> list[Line]:
    # A closing cannot be undone, so first check the rows against the existing books.
    books.issue(make_invoices(books.tenant, history, books.closings()))
    books.close_due(history, today, final_before)
    invoices = make_invoices(books.tenant, history, books.closings())
    books.issue(invoices)
    return [line for lines in invoices.values() for line in lines]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("subscriptions", type=Path, help="CSV with tenant, start, tz, cancelled and optionally plan")
    parser.add_argument("books", type=Path, help="directory with a folder for each tenant")
    parser.add_argument("--today", type=date.fromisoformat, help="close only the periods that end by this date")
    parser.add_argument("--final-before", type=timestamp, help="stop adjusting the periods that start before this date")
    args = parser.parse_args()
    if args.final_before and args.final_before.date() > (args.today or date.today()):
        parser.error("--final-before is in the future, and would make every period final")
    decimal.getcontext().prec = PRECISION_DIGITS
    try:
        histories, errors = read_histories(args.subscriptions.read_bytes(), billed_tenants(args.books))
    except (OSError, ValueError, csv.Error) as error:
        sys.exit(f"{args.subscriptions}: {error}")
    for tenant, history in histories.items():
        today = args.today or datetime.now(history[0].zone).date()
        try:
            lines = bill(Books(args.books, tenant), history, today, args.final_before)
        except (OSError, ValueError) as error:
            errors.append((tenant, str(error)))
            continue
        for line in lines:
            print(json.dumps(line))
    for tenant, message in errors:
        print(f"tenant {tenant!r}: {message}", file=sys.stderr)
    if errors:
        sys.exit(f"not billed: {', '.join(dict(errors))}")


if __name__ == "__main__":
    main()
