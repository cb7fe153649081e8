"""A year of billing: events in time order, each with its own id. The question is always the last month alone.

Invariant: an answer that differs from the drawn events fails the run. A month has 30 days. `cargo xtask bench` runs
this; the last line is the result.
"""

import argparse
import importlib
import json
import statistics
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
from usage import BODY_EVENTS, DAY, Events, Figures, Headcount, expect, seconds, serve

START = 1_704_067_200  # 2024-01-01T00:00:00Z
MONTH = 30 * DAY
MONTHS = 12
REPEATS = 9
ZIPF = 1.2


def draw(month: int, count: int, tenants: int) -> Events:
    """The events of a month, counted from 0. Tenant 0 is the largest."""
    places = np.arange(count, dtype=np.int64)
    weights = np.arange(1, tenants + 1) ** -ZIPF
    drawn = np.random.default_rng(month).choice(tenants, size=count, p=weights / weights.sum())
    return Events(ids=month * count + places, tenants=drawn, times=START + month * MONTH + places * MONTH // count)


def bodies(events: Events) -> Iterator[bytes]:
    """NDJSON. Its lines have one length, so that NumPy can write them."""
    line = np.frombuffer(b'{"id":"e0000000000","tenant":"t000000","time":0000000000}\n', dtype=np.uint8)
    for first in range(0, len(events.ids), 100 * BODY_EVENTS):
        part = slice(first, first + 100 * BODY_EVENTS)
        lines = np.tile(line, (len(events.ids[part]), 1))
        for numbers, last, digits in (events.ids, 17, 10), (events.tenants, 36, 6), (events.times, 55, 10):
            for digit in range(digits):
                lines[:, last - digit] = ord("0") + numbers[part] // 10**digit % 10
        for at in range(0, len(lines), BODY_EVENTS):
            yield lines[at : at + BODY_EVENTS].tobytes()


def median(ask: Callable[[], object], expected: object, before: Callable[[], object] = lambda: None) -> float:
    def timed() -> float:
        before()
        return seconds(lambda: expect("the answer", ask(), expected))

    return statistics.median(timed() for _ in range(REPEATS))


def ask_headcount(service: Headcount, month: int, totals: list[int]) -> Figures:
    period = f"from={START + month * MONTH}&to={START + (month + 1) * MONTH}&measure=new"
    # They are of the same tenant, in a month after the year.
    later = draw(MONTHS + 1, 1_000_000, 1)
    later.ids += (1 + month) * 500_000_000
    others = bodies(later)

    def post() -> None:
        service.request("POST", "/events", [next(others, b"")])

    def largest() -> int:
        return int(service.read(f"/items/t000000/usage?{period}")["total"])

    def invoice() -> list[int]:
        return [tenant["total"] for tenant in service.read(f"/usage?{period}&limit=1000")["tenants"]]

    figures = {"largest_us": 1e6 * median(largest, totals[0], post), "invoice_us": 1e6 * median(invoice, totals, post)}
    done = threading.Event()

    def keep_posting() -> None:
        while not done.is_set():
            post()

    poster = threading.Thread(target=keep_posting)
    poster.start()
    try:
        return figures | {"busy_us": 1e6 * median(largest, totals[0])}
    finally:
        done.set()
        poster.join()


def distinct(service: Headcount, totals: list[int]) -> float:
    """The time of a scan of the last months, whose totals these are. It is asked once, because it is cached."""
    path = f"/items/t000000/usage?from={START + (MONTHS - len(totals)) * MONTH}&to={START + MONTHS * MONTH}"
    return seconds(lambda: expect("distinct ids", service.read(path)["total"], sum(totals)))


def headcount(options: argparse.Namespace) -> Figures:
    figures: Figures = {}
    took, largest = [], []
    with serve(options.program) as service:
        for month in range(MONTHS):
            events = draw(month, options.events, options.tenants)
            took.append(service.post("/events", bodies(events)))
            totals = np.bincount(events.tenants).tolist()
            largest.append(totals[0])
            if month in (0, MONTHS - 1):
                service.settle()
                found = ask_headcount(service, month, totals) | {"items_per_s": options.events / took[-1]}
                figures |= {f"month_{month + 1}_{name}": it for name, it in found.items()}
        service.settle()
        figures["distinct_month_seconds"] = distinct(service, largest[-1:])
        figures["distinct_year_seconds"] = distinct(service, largest)
    runs, count = sum(run.stat().st_size for run in Path("data").glob("run-*")), MONTHS * options.events
    return figures | {"items_per_s": count / sum(took), "disk_bytes_per_id": runs / count}


def clickhouse(options: argparse.Namespace) -> Figures:
    """`FINAL` removes only retries with the same time. It gets no inserts while it answers."""
    # Imported by name, because the package declares types but has none for this class.
    session = importlib.import_module("chdb.session").Session("data")
    layout = f"partition by intDiv(time - {START}, {MONTH}) order by (tenant, time, id)"
    session.query(f"create table events (tenant UInt32, time UInt32, id UInt64) engine ReplacingMergeTree {layout}")
    for month in range(MONTHS):
        events = draw(month, options.events, options.tenants)
        np.column_stack([events.tenants, events.times, events.ids]).astype("<u4").tofile("events.bin")
        session.query("insert into events select * from file('events.bin', RowBinary, 'a UInt32, b UInt32, c UInt32')")
    totals = np.bincount(events.tenants).tolist()
    last = f"from events final where time >= {START + (MONTHS - 1) * MONTH} and time < {START + MONTHS * MONTH}"

    def run(rest: str) -> list[int]:
        return [int(line) for line in str(session.query(f"select count() {last} {rest}", "CSV")).split()]

    return {
        "month_12_largest_us": 1e6 * median(lambda: run("and tenant = 0"), totals[:1]),
        "month_12_invoice_us": 1e6 * median(lambda: run("group by tenant order by tenant"), totals),
    }


def main() -> None:
    contenders = {"headcount": headcount, "clickhouse": clickhouse}
    parser = argparse.ArgumentParser(description="Runs in an empty directory.")
    parser.add_argument("contender", choices=contenders)
    parser.add_argument("--program", default="headcount")
    parser.add_argument("--events", type=int, default=3_000_000, help="in each month")
    parser.add_argument("--tenants", type=int, default=1_000, help="at most 1,000")
    options = parser.parse_args()
    print(json.dumps(contenders[options.contender](options)))


if __name__ == "__main__":
    main()
