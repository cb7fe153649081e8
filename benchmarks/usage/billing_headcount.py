"""Headcount as a contender of `billing.py`: a single node with default settings, and the checkout's Python client.

Invariant: every request has an API key.
"""

import contextlib
import gzip
import importlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from datetime import datetime
from decimal import Decimal
from pathlib import Path

from billing_workload import (
    CLIENT_BATCH_READINGS,
    DISTINCT_USERS,
    TENANTS,
    InvoiceLine,
    Page,
    Reading,
    Readings,
    month_start,
    tenant_name,
)
from meters import LINE
from replicated import url
from spends import add_key, authorize
from usage import Headcount, expect, serve
from year import MONTH, START

CLIENT_SOURCE = Path(__file__).resolve().parents[2] / "clients/python/src"
BOOKS = Path("books")
BACKUP = Path("backup")


def directory_bytes(directory: Path) -> int:
    return sum(it.stat().st_size for it in directory.rglob("*") if it.is_file())


class HeadcountBilling:
    def __init__(self, program: str, service: Headcount, key: str) -> None:
        sys.path.insert(0, str(CLIENT_SOURCE))
        self.library = importlib.import_module("headcount")
        self.program, self.service, self.key = program, service, key
        self.client = self.library.Client(url(service.port), key=key)

    def load_history(self, readings: Readings) -> None:
        self.ingest(readings)

    def ingest(self, readings: Readings) -> float:
        return self.service.post("/readings", readings.bodies(LINE))

    def add_each(self, readings: list[Reading]) -> None:
        options = {"key": self.key, "spool": "spool", "batch_size": CLIENT_BATCH_READINGS}
        with self.library.Client(url(self.service.port), **options) as client:
            for tenant, id, time, tokens, cost, model, region, user in readings:
                dimensions = {"model": model, "region": region, "user": user}
                client.add_reading(tenant, id, {"input_tokens": tokens, "cost": cost}, time, dimensions)

    def settle(self) -> None:
        self.service.settle()

    def data_bytes(self) -> int:
        return directory_bytes(Path("data"))

    def books_bytes(self) -> int:
        return directory_bytes(BOOKS)

    def limit_totals(self, month: int) -> list[int]:
        """A refused spend reports the total. It also starts a running total, which later posts must update."""
        start = month_start(month)
        limits = [self.library.Limit("input_tokens", 0, start, month_start(month + 1))]
        tenants = map(tenant_name, range(TENANTS))
        results = [self.client.spend(it, "refused", {"input_tokens": 1}, start, limits=limits) for it in tenants]
        expect("a spend above its limit is admitted", any(results), False)
        return [int(result.limits[0].total) for result in results]

    def usage_page(self, tenant: str, month: int) -> list[int]:
        period = month_start(month), month_start(month + 1)
        return [int(day.value) for day in self.client.meter(tenant, "input_tokens", *period, step="day").buckets]

    def page_from_daily_totals(self) -> Page:
        return self.usage_page

    def spend(self, reading: Reading, maximum: int) -> bool:
        tenant, id, time, tokens, cost, model, region, user = reading
        month = (int(time.timestamp()) - START) // MONTH
        limits = [self.library.Limit("input_tokens", maximum, month_start(month), month_start(month + 1))]
        values, dimensions = {"input_tokens": tokens, "cost": cost}, {"model": model, "region": region, "user": user}
        return bool(self.client.spend(tenant, id, values, time, dimensions, limits=limits))

    def start_seat_limit(self, tenant: str, month: int) -> int:
        """The spend is of a new user, so it is refused and stores nothing."""
        start = month_start(month)
        limits = [self.library.Limit("input_tokens", 0, start, month_start(month + 1), measure="distinct", of="user")]
        result = self.client.spend(tenant, "refused", {"input_tokens": 1}, start, {"user": "new"}, limits=limits)
        expect("a spend above its limit is admitted", bool(result), False)
        return int(result.limits[0].total)

    def run(self, *arguments: str) -> None:
        environment = os.environ | {"HEADCOUNT_URL": url(self.service.port), "HEADCOUNT_KEY": self.key}
        subprocess.run([self.program, *arguments], env=environment, stdout=subprocess.DEVNULL, check=True)

    def close(self, month: int) -> None:
        command = ["close", str(BOOKS), "--json", "--by=model", "--ignore-other-meters"]
        command += [f"--meter={it}" for it in ("input_tokens", "cost", DISTINCT_USERS)]
        command += [f"--from={START + month * MONTH}", f"--to={START + (month + 1) * MONTH}"]
        self.run(*command)

    def close_with_evidence(self, month: int) -> None:
        """Every closing keeps its entries."""
        self.close(month)

    def evidence_count(self, month: int) -> int:
        (entries,) = BOOKS.glob(f"{month_start(month + 1).date()}T*/entries.ndjson.gz")
        with gzip.open(entries) as lines:
            return sum(1 for _ in lines)

    def invoice_lines(self) -> list[InvoiceLine]:
        rows = map(json.loads, max(BOOKS.glob("*/totals.ndjson")).read_text().splitlines())
        return [
            InvoiceLine(
                row["tenant"],
                row["meter"],
                row.get("dimensions", {}).get("model", ""),
                datetime.fromisoformat(row["from"].replace("Z", "+00:00")),
                Decimal(row["value"]),
                row["count"],
                Decimal(row["period_total"]),
            )
            for row in rows
        ]

    def reopen(self, month: int) -> None:
        (closing,) = BOOKS.glob(f"{month_start(month + 1).date()}T*")
        shutil.rmtree(closing)

    def back_up(self) -> None:
        shutil.rmtree(BACKUP, ignore_errors=True)
        self.run("backup", f"--to={BACKUP}")

    def expire(self, month: int) -> None:
        self.run("expire", f"--before={month_start(month + 1).isoformat()}", "--allow-most", "--yes")


@contextlib.contextmanager
def headcount_billing(program: str) -> Iterator[HeadcountBilling]:
    authorization = add_key(program, "delete")
    with serve(program) as service:
        authorize(service, authorization)
        contender = HeadcountBilling(program, service, authorization.removeprefix("Bearer "))
        with contender.client:
            yield contender
