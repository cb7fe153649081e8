"""The year of `year.py` as readings, with two values, a model, a region and a user. Questions are about the last month.

Invariant: an answer that differs from the drawn readings fails the run. `cargo xtask bench` runs this; the last line is
the result.
"""

import argparse
import contextlib
import importlib
import itertools
import json
import os
import shutil
import signal
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from functools import partial
from pathlib import Path

import numpy as np
from usage import CONNECTIONS, DAY, Events, Figures, Headcount, Numbers, expect, seconds, serve
from year import MONTH, MONTHS, START, draw, median

MODELS = 4
REGIONS = 3
USERS = 50_000
BODY_READINGS = 10_000
# A period from 09:23:41 on the month's first day, to the same time on its last.
ODD = 33_821, MONTH - DAY + 33_821
LINE = (
    '{"id":"' + 32 * "x" + '","tenant":"t######","time":##########,"values":{"input_tokens":###,"cost":"0.####"},'
    '"dimensions":{"model":"model-#","region":"region-#","user":"user-#####"}}\n'
)
# The questions that Headcount answers from running totals when they are repeated.
CACHED = "sum", "odd", "user", "users", "top", "models"
RESTARTS = 3
LATE_SEED = 1 << 62
# The results in units of 0.0001, by question.
Answers = dict[str, list[int]]


def columns(events: Events) -> list[Numbers]:
    """Id, tenant, time, tokens, cost in units of 0.0001, model, region and user."""
    random, count = np.random.default_rng(int(events.ids[0])), len(events.ids)
    ranges = (100, 1_000), (1, 10_000), (0, MODELS), (0, REGIONS), (0, USERS)
    return [events.ids, events.tenants, events.times, *(random.integers(*it, size=count) for it in ranges)]


def bodies(events: Events) -> Iterator[bytes]:
    return ndjson(LINE, columns(events)[1:], seed=int(events.ids[0]) + 1)


def ndjson(pattern: str, every: list[Numbers], seed: int) -> Iterator[bytes]:
    """Bodies whose lines have one length, so that NumPy can write them.

    Each run of `#` in the pattern takes the next column of `every`, and each `x` a random hex digit.
    """
    line = np.frombuffer(pattern.encode(), dtype=np.uint8)
    random, hex_digits = np.random.default_rng(seed), np.frombuffer(b"0123456789abcdef", np.uint8)
    places = np.flatnonzero(line == ord("#"))
    fields = np.split(places, np.flatnonzero(np.diff(places) > 1) + 1)
    for first in range(0, len(every[0]), 10 * BODY_READINGS):
        part = slice(first, first + 10 * BODY_READINGS)
        lines = np.tile(line, (len(every[0][part]), 1))
        lines[:, line == ord("x")] = random.choice(hex_digits, size=(len(lines), pattern.count("x")))
        for numbers, field in zip(every, fields, strict=True):
            for digit, place in enumerate(field[::-1]):
                lines[:, place] = ord("0") + numbers[part] // 10**digit % 10
        for at in range(0, len(lines), BODY_READINGS):
            yield lines[at : at + BODY_READINGS].tobytes()


def a_user(events: Events) -> int:
    """A user who has readings in the largest tenant."""
    return int(columns(events)[-1][events.tenants == 0][0])


def answers(events: Events) -> Answers:
    _, tenants, times, _, cost, model, _, user = columns(events)
    cells = model * (MONTH // DAY) + (times - START) % MONTH // DAY
    invoice = np.bincount(tenants, cost).astype(int).tolist()
    by_model = np.bincount(tenants * MODELS + model, cost).astype(int)
    grouped = np.bincount(cells[tenants == 0], cost[tenants == 0]).astype(int).tolist()
    within = (times - START) % MONTH
    odd = int(cost[(tenants == 0) & (within >= ODD[0]) & (within < ODD[1])].sum())
    models = by_model[by_model > 0].tolist()
    return {
        "sum": invoice[:1],
        "odd": [odd],
        "grouped": grouped,
        "invoice": invoice,
        "models": models,
        "max": [int(cost[tenants == 0].max())],
        "user": [int(cost[(tenants == 0) & (user == a_user(events))].sum())],
        "users": [10_000 * len(np.unique(user[tenants == 0]))],
        "top": sorted(np.bincount(user[tenants == 0], cost[tenants == 0]).astype(int).tolist(), reverse=True)[:10],
    }


def units(amounts: Iterator[str]) -> list[int]:
    return [int(Decimal(it) * 10_000) for it in amounts]


def questions(service: Headcount, month: int, events: Events) -> dict[str, Callable[[], list[int]]]:
    start = START + month * MONTH
    period = f"from={start}&to={start + MONTH}"

    def total(period: str = period) -> list[int]:
        return units(iter([service.read(f"/items/t000000/meters/cost?{period}")["total"]]))

    def grouped() -> list[int]:
        groups = service.read(f"/items/t000000/meters/cost?{period}&step=day&by=model")["groups"]
        return units(bucket["value"] for group in groups for bucket in group["buckets"])

    def invoice() -> list[int]:
        return units(it["total"] for it in service.read(f"/meters/cost?{period}&limit=1000")["tenants"])

    def models() -> list[int]:
        tenants = service.read(f"/meters/cost?{period}&limit=10000&by=model")["tenants"]
        return units(group["total"] for tenant in tenants for group in tenant["groups"])

    def top() -> list[int]:
        groups = service.read(f"/items/t000000/meters/cost?{period}&by=user&top=10")["groups"]
        return units(group["total"] for group in groups)

    return {
        "sum": total,
        "odd": partial(total, f"from={start + ODD[0]}&to={start + ODD[1]}"),
        "grouped": grouped,
        "invoice": invoice,
        "models": models,
        "max": partial(total, f"{period}&measure=max"),
        "user": partial(total, f"{period}&where=user:user-{a_user(events):05}"),
        "users": partial(total, f"{period}&measure=distinct&of=user"),
        "top": top,
    }


def first_reads(program: str, month: int, events: Events) -> Figures:
    """Each read follows a restart, so only the page cache helps it."""
    expected = answers(events)

    def timed(name: str) -> float:
        with serve(program) as service:
            ask = questions(service, month, events)[name]
            service.settle()
            return seconds(lambda: expect("the answer", ask(), expected[name]))

    return {f"first_{name}_us": 1e6 * statistics.median(timed(name) for _ in range(RESTARTS)) for name in CACHED}


def ask_headcount(service: Headcount, month: int, events: Events) -> Figures:
    asks, expected = questions(service, month, events), answers(events)
    figures = {f"{name}_us": 1e6 * median(ask, expected[name]) for name, ask in asks.items()}
    # They are new ids of the same tenant, in a month after the year.
    others = draw(MONTHS + 1, 2_000_000, 1)
    others.ids += 500_000_000
    later, done = bodies(others), threading.Event()

    def keep_posting() -> None:
        while not done.is_set():
            service.request("POST", "/readings", [next(later, b"")])

    poster = threading.Thread(target=keep_posting)
    poster.start()
    try:
        time.sleep(0.5)
        return figures | {"busy_us": 1e6 * median(asks["sum"], expected["sum"])}
    finally:
        done.set()
        poster.join()


def export_rate(program: str, service: Headcount, month: int, count: int) -> float:
    period = ["--from", str(START + month * MONTH), "--to", str(START + (month + 1) * MONTH)]
    command = [program, "readings", "--url", f"127.0.0.1:{service.port}", "--format", "ndjson", *period]
    with Path("export.ndjson").open("w+b") as rows:
        took = seconds(partial(subprocess.run, command, stdout=rows, check=True))
        rows.seek(0)
        expect("the exported readings", sum(1 for _ in rows), count)
    return count / took


def headcount(options: argparse.Namespace) -> Figures:
    took, count = 0.0, options.months * options.events
    with serve(options.program) as service:
        for month in range(options.months):
            events = draw(month, options.events, options.tenants)
            took += service.post("/readings", bodies(events))
        service.settle()
        files = sum(it.stat().st_size for it in Path("data").rglob("*"))
        figures = {"items_per_s": count / took, "disk_bytes_per_reading": files / count}
        figures["rss_bytes"] = service.memory_bytes("VmHWM")
        figures["exported_per_s"] = export_rate(options.program, service, options.months - 1, options.events)
        figures |= ask_headcount(service, options.months - 1, events)
    return figures | first_reads(options.program, options.months - 1, events)


def closings(options: argparse.Namespace) -> Figures:
    """Closes each month once it is posted. Before the last closing, each earlier month gets `--late` readings."""
    took = []
    with serve(options.program) as service:
        for month in range(options.months):
            events = draw(month, options.events, options.tenants)
            service.post("/readings", bodies(events))
            late_months = range(month if options.late and month == options.months - 1 else 0)
            for earlier in late_months:
                late = columns(draw(earlier, options.late, options.tenants))
                # No month's bodies have this seed, so the ids are new.
                service.post("/readings", ndjson(LINE, late[1:], seed=LATE_SEED + earlier))
            service.settle()
            period = ["--from", str(START + month * MONTH), "--to", str(START + (month + 1) * MONTH)]
            flags = ["--meter=cost", "--meter=input_tokens", "--ignore-other-meters", "--by=model", "--json", *period]
            command = [options.program, "close", "books", "--url", f"127.0.0.1:{service.port}", *flags]
            with Path("totals.ndjson").open("w+b") as rows:
                took.append(seconds(partial(subprocess.run, command, stdout=rows, check=True)))
                rows.seek(0)
                costs = [it for it in map(json.loads, rows) if it["meter"] == "cost"]
            totals = (it["value"] for it in costs if not it["adjustment"])
            expect("the closed totals", units(totals), answers(events)["models"])
            adjusted = sum(it["count"] for it in costs if it["adjustment"])
            expect("the late readings billed", adjusted, options.late * len(late_months))
    return {"first_closing_seconds": took[0], "last_closing_seconds": took[-1]}


def in_sql(run: Callable[[str], str], table: str, day: str, options: argparse.Namespace) -> Figures:
    """Neither database gets inserts while it answers."""
    start = START + (options.months - 1) * MONTH
    last = f"from {table} where time >= {start} and time < {start + MONTH}"
    events = draw(options.months - 1, options.events, options.tenants)
    expected = answers(events)
    # ClickHouse computes `count(distinct)` with `uniqExact`.
    measures = {"max": "max(cost)", "users": "count(distinct user_id)"}
    rests = {
        "sum": "and tenant = 0",
        "odd": f"and tenant = 0 and time >= {start + ODD[0]} and time < {start + ODD[1]}",
        "grouped": f"and tenant = 0 group by model, {day} order by model, {day}",
        "invoice": "group by tenant order by tenant",
        "models": "group by tenant, model order by tenant, model",
        "max": "and tenant = 0",
        "user": f"and tenant = 0 and user_id = 'user-{a_user(events):05}'",
        "users": "and tenant = 0",
        "top": "and tenant = 0 group by user_id order by 1 desc limit 10",
    }

    def ask(name: str) -> list[int]:
        return units(iter(run(f"select {measures.get(name, 'sum(cost)')} {last} {rests[name]}").split()))

    figures = {f"{name}_us": 1e6 * median(partial(ask, name), expected[name]) for name in rests}
    # Neither database caches results, so each of its reads is a first read.
    return figures | {f"first_{name}_us": figures[f"{name}_us"] for name in CACHED}


def each_month(options: argparse.Namespace) -> Iterator[None]:
    """Writes the readings of one month after the other to `readings.bin`."""
    for month in range(options.months):
        np.column_stack(columns(draw(month, options.events, options.tenants))).astype("<u4").tofile("readings.bin")
        yield


SELECTED = (
    "select a, b, c, d, toDecimal64(e, 4) / 10000, 'model-' || toString(f), 'region-' || toString(g), "
    "'user-' || leftPad(toString(h), 5, '0') from file('readings.bin', RowBinary, "
    "'a UInt32, b UInt32, c UInt32, d UInt32, e UInt32, f UInt32, g UInt32, h UInt32')"
)


FROM_NDJSON = (
    "select id, toUInt32(substring(tenant, 2)), time, values.input_tokens, values.cost, dimensions.model, "
    "dimensions.region, dimensions.user from file('{}', JSONEachRow, 'id String, tenant String, time UInt32, "
    "values Tuple(input_tokens Int64, cost Decimal64(4)), dimensions Tuple(model String, region String, user String)')"
)


def body_files(contents: Iterator[bytes]) -> list[Path]:
    files: list[Path] = []
    for body in contents:
        files.append(Path(f"body-{len(files)}.ndjson"))
        files[-1].write_bytes(body)
    return files


BODIES_PER_INSERT = 10


class ClickHouse:
    """A table `readings`. It reads Headcount's bodies from files, over as many connections, and syncs each insert."""

    def __init__(self, more_columns: str) -> None:
        # Imported by name, because the package declares types but has none for this class.
        self.sessions = [importlib.import_module("chdb.session").Session("data") for _ in range(CONNECTIONS)]
        self.run(
            f"create table readings (id String, tenant UInt32, time UInt32, {more_columns}) engine ReplacingMergeTree "
            f"partition by intDiv(time - {START}, {MONTH}) order by (tenant, time, id) settings fsync_after_insert = 1"
        )

    def run(self, statement: str) -> str:
        return str(self.sessions[0].query(statement, "CSV"))

    def insert(self, select: str, files: list[Path]) -> None:
        """`select` has `{}` in place of the files' names. Large inserts on one thread take the least CPU time."""
        settings = "settings max_threads = 1, max_insert_threads = 1, input_format_parallel_parsing = 0"

        def insert_share(connection: int) -> None:
            own = files[connection::CONNECTIONS]
            for first in range(0, len(own), BODIES_PER_INSERT):
                names = "{" + ",".join(map(str, own[first : first + BODIES_PER_INSERT])) + "}"
                self.sessions[connection].query(f"insert into readings {select.format(names)} {settings}")

        with ThreadPoolExecutor(CONNECTIONS) as pool:
            list(pool.map(insert_share, range(CONNECTIONS)))

    def settle(self) -> None:
        """Waits until its merges have ended."""
        while int(self.run("select count() from system.merges")):
            time.sleep(1)


def clickhouse(options: argparse.Namespace) -> Figures:
    database = ClickHouse(
        "input_tokens Int64, cost Decimal64(4), model LowCardinality(String), region LowCardinality(String), "
        "user_id String"
    )
    took, count = 0.0, options.months * options.events
    for month in range(options.months):
        files = body_files(bodies(draw(month, options.events, options.tenants)))
        took += seconds(partial(database.insert, FROM_NDJSON, files))
    database.settle()
    disk = int(database.run("select sum(bytes_on_disk) from system.parts where active and table = 'readings'"))
    figures = {"items_per_s": count / took, "disk_bytes_per_reading": disk / count}
    return figures | in_sql(database.run, "readings final", f"intDiv(time, {DAY})", options)


def postgres_programs() -> Path:
    return max(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda it: float(it.parent.name))


def postgres_user() -> str | None:
    """The server refuses to run as root."""
    return "postgres" if os.getuid() == 0 else None


def psql(more_settings: str = "") -> contextlib.AbstractContextManager[Callable[[str], str]]:
    """A PostgreSQL of its own, and a function that runs a statement in one session."""
    if user := postgres_user():
        shutil.chown(".", user)
    init = [str(postgres_programs() / "initdb"), "--auth=trust", "--username=postgres", "--no-locale", "-D", "data"]
    subprocess.run(init, user=user, check=True, stdout=subprocess.DEVNULL)
    return postgres_session(Path.cwd(), more_settings)


@contextlib.contextmanager
def postgres_session(directory: Path, more_settings: str = "") -> Iterator[Callable[[str], str]]:
    """Starts a server whose socket and `data` are in `directory`. `more_settings` override the usual ones."""
    programs, user = postgres_programs(), postgres_user()
    settings = "shared_buffers=2GB max_wal_size=8GB maintenance_work_mem=1GB work_mem=64MB jit=off listen_addresses="
    flags = ["-D", str(directory / "data"), "-k", str(directory)]
    flags += [f"--{it}" for it in f"{settings} {more_settings}".split()]
    with subprocess.Popen([str(programs / "postgres"), *flags], user=user, stderr=subprocess.DEVNULL) as server:
        where = ["--host", str(directory), "--username", "postgres", "--quiet"]
        while subprocess.run([str(programs / "pg_isready"), *where], check=False).returncode:
            expect("the status of the server", server.poll(), None)
            # A standby starts while spends are measured, so this loop must leave the cores to them.
            time.sleep(0.05)
        command = [str(programs / "psql"), *where, "-At", "--set", "ON_ERROR_STOP=1"]
        try:
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:

                def run(statement: str) -> str:
                    # `\echo` ends each answer with an empty line.
                    print(f"{statement};\n\\echo", file=client.stdin, flush=True)
                    return "".join(itertools.takewhile(str.strip, client.stdout or ()))

                yield run
        finally:
            server.send_signal(signal.SIGINT)


def postgres(options: argparse.Namespace) -> Figures:
    """A unique key removes retries, and a covering index serves the questions."""
    query = importlib.import_module("chdb").query
    with psql() as run:
        kinds = "id bigint, tenant int, time bigint, input_tokens bigint, cost numeric, model text, region text"
        # Only reads are measured, and the log of the load would take up to 8 GB of disk.
        run(f"create unlogged table readings ({kinds}, user_id text)")
        for _ in each_month(options):
            Path("readings.csv").write_bytes(query(SELECTED, "CSV").bytes())
            run(f"copy readings from '{Path.cwd()}/readings.csv' csv")
        run("alter table readings add unique (tenant, id)")
        run("create index on readings (tenant, time) include (cost, model, user_id)")
        run("create index on readings using brin (time)")
        run("vacuum analyze readings")
        return in_sql(run, "readings", f"time / {DAY}", options)


def main() -> None:
    contenders = {"headcount": headcount, "closings": closings, "clickhouse": clickhouse, "postgres": postgres}
    parser = argparse.ArgumentParser(description="Runs in an empty directory.")
    parser.add_argument("contender", choices=contenders)
    parser.add_argument("--program", default="headcount")
    parser.add_argument("--months", type=int, default=MONTHS)
    parser.add_argument("--events", type=int, default=1_000_000, help="in each month")
    parser.add_argument("--tenants", type=int, default=1_000, help="at most 1,000")
    parser.add_argument("--late", type=int, default=0, help="for closings: late readings in each open month")
    options = parser.parse_args()
    print(json.dumps(contenders[options.contender](options)))


if __name__ == "__main__":
    main()
