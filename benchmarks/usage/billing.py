"""Two months of billing, on Headcount or on PostgreSQL: ingest, usage pages, and routine jobs during spends.

Invariant: a usage page, an invoice line or a limit's total that differs from NumPy's fails the run, so the results of
both contenders are equal. `cargo xtask bench` runs this; the last line is the result.
"""

import argparse
import contextlib
import gc
import itertools
import json
import math
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import NamedTuple

import numpy as np
from billing_headcount import headcount_billing
from billing_postgres import postgres_billing
from billing_workload import (
    SPEND_CONNECTIONS,
    TENANTS,
    Contender,
    InvoiceLine,
    Month,
    Page,
    Reading,
    Readings,
    tenant_name,
)
from spends import LIMIT_MAX
from usage import Figures, expect
from year import median

# The months: one that is closed already, the measured one, one for the spends, and one for the client's sample.
PREVIOUS, MEASURED, CURRENT, SAMPLED = range(4)
# The series of the previous month's late readings. The other series are the months' numbers.
LATE_SERIES = 4
READINGS_PER_LATE_READING = 100
READINGS_MIN = 1_000
CLIENT_SAMPLE_READINGS = 50_000
PAGE_TENANTS = {"largest": 0, "typical": TENANTS // 2}
SPENDS_PER_SECOND = 100
# A short job is repeated, so that the p99 is of at least 1,000 spends.
JOB_SECONDS_MIN = 10
# Prepared spends. Further ones repeat their contents with new ids.
SPEND_CONTENTS = 10_000
WARM_UP_SECONDS = 1


def progress(step: str) -> None:
    print(time.strftime("%H:%M:%S"), step, file=sys.stderr, flush=True)


def check_invoice(contender: Contender, expected: list[InvoiceLine]) -> None:
    found, wanted = Counter(contender.invoice_lines()), Counter(expected)
    if found != wanted:
        raise SystemExit(f"the invoice has {sorted(found - wanted)[:3]} instead of {sorted(wanted - found)[:3]}")


def check_limits(contender: Contender, month: int, tokens: list[int]) -> None:
    expect(f"the limits' totals in month {month}", contender.limit_totals(month), tokens)


def drawn(month: Month, count: int, series: int) -> Readings:
    readings = Readings(month.number, count, series)
    month.add(readings)
    return readings


def measure_ingest(contender: Contender, previous: Month, measured: Month, count: int) -> Figures:
    progress("loading the previous month")
    contender.load_history(drawn(previous, count, PREVIOUS))
    contender.settle()
    progress("closing the previous month")
    contender.close_with_evidence(PREVIOUS)
    check_invoice(contender, previous.close())
    check_limits(contender, MEASURED, [0] * TENANTS)
    progress("ingesting the measured month")
    took = contender.ingest(drawn(measured, count, MEASURED))
    late = drawn(previous, count // READINGS_PER_LATE_READING, LATE_SERIES)
    # The second post is a retry, which must change nothing.
    contender.ingest(late)
    contender.ingest(late)
    progress("waiting for background work")
    contender.settle()
    for month in previous, measured:
        check_limits(contender, month.number, month.tokens.sum(axis=1).tolist())
    return {"items_per_s": count / took}


def measure_pages(contender: Contender, month: Month) -> Figures:
    def page_us(page: Page, tenant: int) -> float:
        return 1e6 * median(partial(page, tenant_name(tenant), MEASURED), month.daily_tokens[tenant].tolist())

    progress("reading usage pages")
    figures = {f"{name}_page_us": page_us(contender.usage_page, tenant) for name, tenant in PAGE_TENANTS.items()}
    for tenant, days in enumerate(month.daily_tokens.tolist()):
        expect(f"the page of tenant {tenant}", contender.usage_page(tenant_name(tenant), MEASURED), days)
    return figures | {"daily_page_us": page_us(contender.page_from_daily_totals(), PAGE_TENANTS["largest"])}


def measure_first_spend(contender: Contender, month: Month) -> Figures:
    """A limit has only one first spend, so the figure is not a median."""
    progress("starting a limit on seats")
    tenant = PAGE_TENANTS["largest"]
    began = time.perf_counter()
    users = contender.start_seat_limit(tenant_name(tenant), month.number)
    took = time.perf_counter() - began
    expect("the seats", users, np.count_nonzero(month.user_readings[tenant]))
    return {"first_spend_us": 1e6 * took}


class Job(NamedTuple):
    """When a run of a job began and ended."""

    start: float
    end: float


class Spender:
    """Spends at a fixed rate. A latency counts from when the spend was due, so it includes any wait for a thread."""

    def __init__(self, contender: Contender, series: int = CURRENT, connections: int = SPEND_CONNECTIONS) -> None:
        self.contender, self.connections = contender, connections
        self.contents = Readings(CURRENT, SPEND_CONTENTS, series).objects()
        self.numbers = itertools.count()
        self.start, self.end = time.perf_counter(), math.inf
        # When each spend was due, and its latency in seconds.
        self.latencies: list[tuple[float, float]] = []
        self.admitted: list[Reading] = []

    def due(self, number: int) -> float:
        return self.start + number / SPENDS_PER_SECOND

    def send(self) -> None:
        while (due := self.due(number := next(self.numbers))) < self.end:
            lap, place = divmod(number, SPEND_CONTENTS)
            reading = self.contents[place]
            reading = reading._replace(id=f"{reading.id[:-4]}{lap:04x}")
            time.sleep(max(0, due - time.perf_counter()))
            expect("the spend is admitted", self.contender.spend(reading, LIMIT_MAX), True)
            self.latencies.append((due, time.perf_counter() - due))
            self.admitted.append(reading)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Every spend that is due before the context ends is sent and awaited."""
        with ThreadPoolExecutor(self.connections) as pool:
            senders = [pool.submit(self.send) for _ in range(self.connections)]
            try:
                yield
            finally:
                self.end = time.perf_counter()
            for sender in senders:
                sender.result()

    def latencies_us(self, jobs: list[Job]) -> list[float]:
        """The latencies of the spends that were due during the jobs."""
        return [1e6 * latency for due, latency in self.latencies if any(start <= due < end for start, end in jobs)]

    def tokens(self) -> list[int]:
        totals: Counter[str] = Counter()
        for reading in self.admitted:
            totals[reading.tenant] += reading.tokens
        return [totals[tenant_name(it)] for it in range(TENANTS)]


def repeated(
    run: Callable[[], None], undo: Callable[[], None] = lambda: None, seconds_min: float = JOB_SECONDS_MIN
) -> list[Job]:
    jobs: list[Job] = []
    while sum(end - start for start, end in jobs) < seconds_min:
        if jobs:
            undo()
        began = time.perf_counter()
        run()
        jobs.append(Job(began, time.perf_counter()))
    return jobs


def measure_jobs(contender: Contender, expected: list[InvoiceLine]) -> Figures:
    check_limits(contender, CURRENT, [0] * TENANTS)
    spender = Spender(contender)
    cpu_began = time.process_time()
    with spender.running():
        time.sleep(WARM_UP_SECONDS)
        progress("closing the measured month")
        closings = repeated(partial(contender.close, MEASURED), partial(contender.reopen, MEASURED))
        progress("closing it with evidence")
        reopen = partial(contender.reopen, MEASURED)
        reopen()
        with_evidence = repeated(partial(contender.close_with_evidence, MEASURED), reopen)
        progress("backing up")
        backups = repeated(contender.back_up)
        progress("expiring the previous month")
        began = time.perf_counter()
        contender.expire(PREVIOUS)
        # An expiry cannot be repeated. The spends that follow a short one show what it has left behind.
        time.sleep(max(0, began + JOB_SECONDS_MIN - time.perf_counter()))
        expiry = Job(began, time.perf_counter())
    cpu_seconds = time.process_time() - cpu_began
    # Checking meanwhile would delay the threads that spend.
    check_invoice(contender, expected)
    expect("a spend above its limit is admitted", contender.spend(spender.contents[0]._replace(id="over"), 0), False)
    check_limits(contender, CURRENT, spender.tokens())
    during = spender.latencies_us(closings)
    p50, p99, longest = np.percentile(during, [50, 99, 100]).tolist()
    return {
        "closing_seconds": statistics.median(end - start for start, end in closings),
        "evidence_closing_seconds": statistics.median(end - start for start, end in with_evidence),
        "closings": len(closings),
        "spends": len(during),
        "spend_p50_us": p50,
        "spend_p99_us": p99,
        "spend_max_us": longest,
        "backup_spend_p99_us": float(np.percentile(spender.latencies_us(backups), 99)),
        "expiry_spend_p99_us": float(np.percentile(spender.latencies_us([expiry]), 99)),
        "spend_cpu_us": 1e6 * cpu_seconds / len(spender.latencies),
    }


def measure_client(contender: Contender, count: int) -> Figures:
    """The CPU time is that of all threads of this process, until the last reading is acknowledged."""
    progress("adding readings through the Python client")
    month = Month(SAMPLED)
    readings = drawn(month, count, SAMPLED).objects()
    gc.freeze()
    began = time.process_time()
    contender.add_each(readings)
    took = time.process_time() - began
    check_limits(contender, SAMPLED, month.tokens.sum(axis=1).tolist())
    return {"client_cpu_ns": 1e9 * took / count}


def measure(contender: Contender, count: int) -> Figures:
    previous, measured = Month(PREVIOUS), Month(MEASURED)
    figures = measure_ingest(contender, previous, measured, count)
    data_bytes = contender.data_bytes()
    figures |= measure_pages(contender, measured)
    figures |= measure_first_spend(contender, measured)
    adjustments, totals = previous.close(), measured.close()
    # A collection over the harness's objects would count as a spend's latency.
    gc.freeze()
    figures |= measure_jobs(contender, adjustments + totals)
    expect("the readings kept", contender.evidence_count(MEASURED), count + count // READINGS_PER_LATE_READING)
    books_bytes = contender.books_bytes()
    figures |= {"disk_bytes": data_bytes + books_bytes, "books_bytes": books_bytes}
    figures |= measure_client(contender, min(count, CLIENT_SAMPLE_READINGS))
    return figures | {"readings": count, "invoice_lines": len(totals), "adjustments": len(adjustments)}


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs in an empty directory, with the packages of requirements.txt.")
    parser.add_argument("contender", choices=["headcount", "postgres"])
    parser.add_argument("--program", default="headcount")
    parser.add_argument("--readings", type=int, default=100_000, help=f"in each month; at least {READINGS_MIN:,}")
    options = parser.parse_args()
    if options.readings < READINGS_MIN:
        parser.error(f"--readings must be at least {READINGS_MIN:,}")
    with headcount_billing(options.program) if options.contender == "headcount" else postgres_billing() as contender:
        figures = measure(contender, options.readings)
    print(json.dumps(figures))


if __name__ == "__main__":
    main()
