"""A month of readings in another shape than in `meters.py`: wide ones, or those of many small tenants.

Invariant: both contenders get the same bodies, and an invoice line that differs from the drawn readings fails the run.
`cargo xtask bench` runs this; the last line is the result.
"""

import argparse
import itertools
import json
import os
import statistics
import time
from collections.abc import Iterator
from dataclasses import dataclass
from decimal import Decimal
from functools import partial

import numpy as np
from meters import MODELS, REGIONS, USERS, ClickHouse, body_files, ndjson
from usage import REPEATS, Figures, Headcount, Numbers, expect, seconds, serve
from year import MONTH, START, draw

# Tenant, model and cost, in this order.
Invoice = list[tuple[str, str, Decimal]]


@dataclass
class Field:
    """A value or a dimension: its JSON as a pattern of `ndjson`, the numbers for `#`, and its type in ClickHouse."""

    pattern: str
    numbers: range | None
    kind: str = "LowCardinality(String)"


@dataclass
class Shape:
    tenants: int
    # Whether the tenants' sizes follow Zipf's law, or are alike.
    is_skewed: bool
    values: dict[str, Field]
    dimensions: dict[str, Field]

    def line(self) -> str:
        values, dimensions = (
            ",".join(f'"{name}":{it.pattern}' for name, it in fields.items())
            for fields in (self.values, self.dimensions)
        )
        head = f'"id":"{32 * "x"}","tenant":"t######","time":##########'
        return f'{{{head},"values":{{{values}}},"dimensions":{{{dimensions}}}}}\n'


VALUES = {
    "input_tokens": Field("###", range(100, 1_000), "Int64"),
    "cost": Field('"0.####"', range(1, 10_000), "Decimal64(4)"),
}
DIMENSIONS = {
    "model": Field('"model-#"', range(MODELS)),
    "region": Field('"region-#"', range(REGIONS)),
    "user": Field('"user-#####"', range(USERS), "String"),
}
WIDE_VALUES = VALUES | {
    name: Field("####", range(1_000, 10_000), "Int64") for name in ("output_tokens", "cached_tokens", "duration_ms")
}
WIDE_DIMENSIONS = DIMENSIONS | {
    "model": Field('"model-#"', range(10)),
    "route": Field('"route-#"', range(4)),
    "plan": Field('"plan-#"', range(3)),
    "outcome": Field('"outcome-#"', range(2)),
    "project": Field('"project-##"', range(20)),
    "trace": Field(f'"{32 * "x"}"', None, "String"),
}
SHAPES = {
    "wide": Shape(tenants=1_000, is_skewed=True, values=WIDE_VALUES, dimensions=WIDE_DIMENSIONS),
    "tenants": Shape(tenants=100_000, is_skewed=False, values=VALUES, dimensions=DIMENSIONS),
}


class Readings:
    """A month of readings, in the order of their times."""

    def __init__(self, shape: Shape, count: int) -> None:
        self.shape, self.count = shape, count
        events, random = draw(0, count, shape.tenants), np.random.default_rng(1)
        tenants = events.tenants if shape.is_skewed else random.permutation(count) % shape.tenants
        self.columns: dict[str, Numbers] = {"tenant": tenants, "time": events.times}
        for name, field in (shape.values | shape.dimensions).items():
            if field.numbers:
                self.columns[name] = random.integers(field.numbers.start, field.numbers.stop, size=count)

    def bodies(self) -> Iterator[bytes]:
        return ndjson(self.shape.line(), list(self.columns.values()), seed=2)

    def check(self, invoice: Invoice) -> None:
        models = int(self.columns["model"].max()) + 1
        costs = np.bincount(self.columns["tenant"] * models + self.columns["model"], self.columns["cost"])
        expected = (
            (f"t{cell // models:06}", f"model-{cell % models}", Decimal(cost) / 10_000)
            for cell, cost in enumerate(costs.astype(int).tolist())
            if cost
        )
        for found, right in itertools.zip_longest(invoice, expected):
            expect("a line of the live totals", found, right)

    def figures(self, ingest_seconds: float, cpu_seconds: float, invoice_seconds: float) -> Figures:
        return {
            "items_per_s": self.count / ingest_seconds,
            "cpu_ns": 1e9 * cpu_seconds / self.count,
            "invoice_seconds": invoice_seconds,
        }


def invoice_run(service: Headcount) -> tuple[Invoice, float]:
    """All pages, and the seconds that the requests took, without parsing their answers."""
    path = f"/meters/cost?from={START}&to={START + MONTH}&by=model&limit=10000"
    invoice: Invoice = []
    cursor, took = "", 0.0
    while cursor is not None:
        began = time.perf_counter()
        answer = service.send("GET", f"{path}&cursor={cursor}" if cursor else path, [b""])
        took += time.perf_counter() - began
        page = json.loads(answer)
        expect("exact", page["exact"], True)
        for tenant in page["tenants"]:
            invoice += ((tenant["tenant"], it["dimensions"]["model"], Decimal(it["total"])) for it in tenant["groups"])
        cursor = page.get("next_cursor")
    return invoice, took


def headcount(readings: Readings, program: str) -> Figures:
    """The live totals are read after a restart, so only the page cache helps them."""
    with serve(program) as service:
        before = service.ticks()
        ingest = service.post("/readings", readings.bodies())
        service.settle()
        cpu = (service.ticks() - before) / os.sysconf("SC_CLK_TCK")
    with serve(program) as service:
        service.settle()
        invoice, took = invoice_run(service)
    readings.check(invoice)
    return readings.figures(ingest, cpu, took)


def clickhouse(readings: Readings) -> Figures:
    """It runs in this process, so the bodies are written before its CPU time is read."""
    values, dimensions = (
        ", ".join(f"{name} {it.kind}" for name, it in fields.items())
        for fields in (readings.shape.values, readings.shape.dimensions)
    )
    database, files = ClickHouse(f"{values}, {dimensions}"), body_files(readings.bodies())
    texts = ", ".join(f"{name} String" for name in readings.shape.dimensions)
    select = (
        "select id, toUInt32(substring(tenant, 2)), time, values.*, dimensions.* from file('{}', JSONEachRow, "
        f"'id String, tenant String, time UInt32, values Tuple({values}), dimensions Tuple({texts})')"
    )
    before = time.process_time()
    ingest = seconds(partial(database.insert, select, files))
    database.settle()
    cpu = time.process_time() - before
    ask = partial(
        database.run,
        f"select tenant, model, sum(cost) from readings final where time >= {START} and time < {START + MONTH} "
        "group by tenant, model order by tenant, model",
    )
    rows = (line.split(",") for line in ask().split())
    readings.check([(f"t{int(tenant):06}", model.strip('"'), Decimal(cost)) for tenant, model, cost in rows])
    return readings.figures(ingest, cpu, statistics.median(seconds(ask) for _ in range(REPEATS)))


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs in an empty directory.")
    parser.add_argument("contender", choices=["headcount", "clickhouse"])
    parser.add_argument("--program", default="headcount")
    parser.add_argument("--shape", choices=SHAPES, required=True)
    parser.add_argument("--readings", type=int, default=1_000_000)
    options = parser.parse_args()
    readings = Readings(SHAPES[options.shape], options.readings)
    is_ours = options.contender == "headcount"
    print(json.dumps(headcount(readings, options.program) if is_ours else clickhouse(readings)))


if __name__ == "__main__":
    main()
