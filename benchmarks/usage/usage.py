"""Usage by time: one contender gets generated events, and answers the same questions as the others.

Invariant: an answer that differs from the one that NumPy computes fails the run, and no timed
answer comes from a cache of results. `cargo xtask bench` runs this; the last line is the result.
"""

import argparse
import contextlib
import http.client
import importlib
import json
import socket
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import NDArray

START = 1_748_736_000  # 2025-06-01T00:00:00Z
DAY = 86_400
DAYS = 30
WINDOW = 7
REPEATS = 3
CONNECTIONS = 4
BODY_EVENTS = 1_000

Numbers: TypeAlias = NDArray[np.int64]
Figures = dict[str, float]
# The ids of each day, if the question has days, and then those of the month. Windows and cohorts have
# no total. Cohorts begin on the second day, so that some ids are older than all of them.
Answer = list[int]
# A question, by the number of its repetition.
Question = Callable[[int], Answer]


@dataclass
class Events:
    """Events in the order of their times, which are spread evenly over a month."""

    ids: Numbers
    tenants: Numbers
    times: Numbers

    @staticmethod
    def draw(count: int, ids: int, tenants: int) -> "Events":
        """With `ids` 0, every event has an id of its own."""
        places = np.arange(count, dtype=np.int64)
        random = np.random.default_rng(1)
        return Events(
            ids=random.integers(ids, size=count) if ids else places,
            tenants=random.permutation(tenants)[places % tenants],
            times=START + places * (DAYS * DAY) // count,
        )

    def where(self, is_wanted: NDArray[np.bool_]) -> "Events":
        return Events(self.ids[is_wanted], self.tenants[is_wanted], self.times[is_wanted])

    def answers(self) -> dict[str, Answer]:
        """The right answers for one tenant."""
        seen = np.zeros(self.ids.max() + 1, dtype=bool)
        days, firsts = [], []
        ends = np.searchsorted(self.times, START + DAY * np.arange(1, DAYS))
        for ids in np.split(self.ids, ends):
            today = np.zeros_like(seen)
            today[ids] = True
            days.append(today)
            firsts.append(np.flatnonzero(today & ~seen))
            seen |= today
        total = [int(seen.sum())]
        windows = (days[max(0, day + 1 - WINDOW) : day + 1] for day in range(DAYS))
        return {
            "distinct": [int(today.sum()) for today in days] + total,
            "new": [len(ids) for ids in firsts] + total,
            "month": total,
            "rolling": [int(np.logical_or.reduce(window).sum()) for window in windows],
            "cohorts": [int(later[firsts[day]].sum()) for day in range(1, DAYS) for later in days[day:]],
        }

    def bodies(self, is_dated: bool) -> Iterator[bytes]:
        """NDJSON. Its lines have one length, so that NumPy can write them."""
        line = b'{"id":"user-000000000","tenant":"t000000"'
        line += b',"time":"2025-06-01T00:00:00Z"}\n' if is_dated else b"}\n"
        for first in range(0, len(self.ids), 100 * BODY_EVENTS):
            part = slice(first, first + 100 * BODY_EVENTS)
            lines = np.tile(np.frombuffer(line, dtype=np.uint8), (len(self.ids[part]), 1))
            fields = [(self.ids[part], 20, 9), (self.tenants[part], 39, 6)]
            if is_dated:
                at = self.times[part] - START
                clock = [at // DAY + 1, at // 3600 % 24, at // 60 % 60, at % 60]
                fields += [(it, 59 + 3 * place, 2) for place, it in enumerate(clock)]
            for numbers, last, digits in fields:
                for digit in range(digits):
                    lines[:, last - digit] = ord("0") + numbers // 10**digit % 10
            for at_line in range(0, len(lines), BODY_EVENTS):
                yield lines[at_line : at_line + BODY_EVENTS].tobytes()


def seconds(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise SystemExit(f"{what}: {found} instead of {expected}")


def ask_all(questions: dict[str, Question], events: Events) -> Figures:
    """The median time of each question."""
    answers = events.answers()

    def ask(name: str, repetition: int) -> None:
        expect(name, questions[name](repetition), answers[name])

    return {
        f"{name}_seconds": statistics.median(
            seconds(partial(ask, name, repetition)) for repetition in range(REPEATS)
        )
        for name in questions
    }


class Headcount:
    """A running `headcount serve`."""

    def __init__(self, port: int, pid: int) -> None:
        self.port, self.proc = port, Path(f"/proc/{pid}")
        self.headers = {"Content-Type": "application/x-ndjson"}

    def send(self, method: str, path: str, bodies: list[bytes]) -> bytes:
        """Sends each body over one connection, and returns the last answer."""
        answer = b""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port)) as connection:
            for body in bodies:
                connection.request(method, path, body, self.headers)
                response = connection.getresponse()
                answer = response.read()
                expect(answer[:300].decode(), response.status, 200)
        return answer

    def request(self, method: str, path: str, bodies: list[bytes]) -> Any:
        return json.loads(self.send(method, path, bodies) or "null")

    def read(self, path: str) -> Any:
        answer = self.request("GET", path, [b""])
        expect("exact", answer["exact"], True)
        return answer

    def post(self, path: str, bodies: Iterator[bytes]) -> float:
        """Returns the seconds that the posts took, without making their bodies."""
        took = 0.0
        with ThreadPoolExecutor(CONNECTIONS) as pool:
            while some := [body for _, body in zip(range(4_000), bodies, strict=False)]:
                shares = [some[at::CONNECTIONS] for at in range(CONNECTIONS)]
                began = time.perf_counter()
                list(pool.map(partial(self.request, "POST", path), shares))
                took += time.perf_counter() - began
        return took

    def settle(self) -> None:
        """Waits until its compactions have ended."""
        before = -100
        while (ticks := self.ticks()) > before + 2:
            before = ticks
            time.sleep(1)

    def ticks(self) -> int:
        return sum(map(int, (self.proc / "stat").read_text().split()[13:15]))

    def memory_bytes(self, field: str) -> int:
        return 1024 * int((self.proc / "status").read_text().split(field + ":")[1].split()[0])

    def usage(self, more: str, repetition: int) -> Answer:
        # Another end, after the last event, is another period to the cache.
        period = f"from=2025-06-01&to=2025-07-01T0{repetition}:00:00Z"
        answer = self.read(f"/items/t000000/usage?{period}{more}")
        days = [bucket["count"] for bucket in answer["buckets"][:DAYS]] if more else []
        return [*days, answer["total"]]

    def rolling(self, repetition: int) -> Answer:
        return self.usage(f"&step=day&window={WINDOW}", repetition)[:DAYS]

    def cohorts(self, repetition: int) -> Answer:
        period = f"from=2025-06-02&to=2025-07-01T0{repetition}:00:00Z&step=day"
        cohorts = self.read(f"/items/t000000/cohorts?{period}")["cohorts"]
        return [ids for day, it in enumerate(cohorts, 1) for ids in it["active"][: DAYS - day]]

    def ask(self, events: Events) -> Figures:
        questions: dict[str, Question] = {
            "distinct": partial(self.usage, "&step=day"),
            "new": partial(self.usage, "&step=day&measure=new"),
            "month": partial(self.usage, ""),
            "rolling": self.rolling,
            "cohorts": self.cohorts,
        }
        (self.proc / "clear_refs").write_text("5")
        before = self.memory_bytes("VmRSS")
        figures = ask_all(questions, events)
        figures["scan_bytes"] = self.memory_bytes("VmHWM") - before
        figures["again_us"] = 1e6 * seconds(partial(questions["distinct"], 0))
        return figures

    def erase(self) -> Figures:
        def purge() -> None:
            progress = self.request("POST", "/purge", [b""])
            while progress["running"]:
                time.sleep(0.01)
                progress = self.request("GET", "/purge", [b""])
            expect("the problem of the purge", progress["counters"][0].get("problem"), None)

        posts = [partial(self.request, "POST", "/items", [b'{"tenant":"u","id":%d}' % it]) for it in range(9)]
        figures = {"post_us": 1e6 * statistics.median(map(seconds, posts))}
        figures["erase_us"] = 1e6 * seconds(partial(self.request, "DELETE", "/tenants/t000000", [b""]))
        expect("the count of the erased tenant", self.read("/items/t000000/count")["count"], 0)
        return figures | {"purge_seconds": seconds(purge)}

    def invoice(self, events: Events) -> Figures:
        totals: list[int] = []

        def read_pages() -> None:
            path = "/usage?from=2025-06-01&to=2025-07-01&measure=new&limit=1000&cursor="
            cursor = ""
            while cursor is not None:
                page = self.read(path + cursor)
                totals.extend(tenant["total"] for tenant in page["tenants"])
                cursor = page.get("next_cursor")

        took = seconds(read_pages)
        expect("all totals are right", totals == np.bincount(events.tenants).tolist(), True)
        return {"invoice_seconds": took}


@contextlib.contextmanager
def serve(program: str, directory: str = "data") -> Iterator[Headcount]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    flags = ["--listen", f"127.0.0.1:{port}", "--data-dir", directory, "--log", "warn"]
    with subprocess.Popen([program, "serve", *flags], stdout=subprocess.DEVNULL) as server:
        try:
            health = [program, "health", "--ready", "--url", f"http://127.0.0.1:{port}"]
            while subprocess.run(health, capture_output=True, check=False).returncode:
                expect("the status of the server", server.poll(), None)
            yield Headcount(port, server.pid)
        finally:
            server.terminate()


def headcount(events: Events, options: argparse.Namespace) -> Figures:
    with serve(options.program) as service:
        took = service.post("/events", events.bodies(True))
        figures = {"items_per_s": len(events.ids) / took}
        service.settle()
        figures |= service.ask(events) if options.tenants == 1 else service.invoice(events)
    runs = sum(run.stat().st_size for run in Path("data").glob("run-*"))
    return figures | {"disk_bytes_per_id": runs / len(events.ids)}


def deletions(events: Events, options: argparse.Namespace) -> Figures:
    """Compares a service in which one id of a hundred is voided with one without voids, in turns."""
    is_voided = events.ids % 100 == 0
    with serve(options.program) as plain, serve(options.program, "voided") as voided:
        for service in plain, voided:
            service.post("/events", events.bodies(True))
        voided.post("/voids", events.where(is_voided).bodies(False))
        figures: dict[str, list[float]] = {}
        for repetition in range(REPEATS):
            for name, service, left in ("plain", plain, events), ("voided", voided, events.where(~is_voided)):
                expected = left.answers()["distinct"]
                service.settle()
                began = time.perf_counter()
                expect(name, service.usage("&step=day", repetition), expected)
                figures.setdefault(f"{name}_usage_seconds", []).append(time.perf_counter() - began)
        return {name: statistics.median(each) for name, each in figures.items()} | voided.erase()


@dataclass
class Dialect:
    """The SQL of a database."""

    # The number of ids, and the same by day.
    distinct: str
    daily: str
    # A number with bit `{day}` set for each row of a group.
    day_bits: str
    # The bits that `days` and `{}` share.
    shared_bits: str


def in_sql(run: Callable[[str], list[list[int]]], sql: Dialect, events: Events) -> Figures:
    """Asks a database with a table `events`. With a bit for each day, windows and cohorts need no join."""
    month = f"tenant = 't' and time >= {START} and time < {START + DAYS * DAY}"
    day = f"cast(floor((time - {START}) / {DAY}) as integer)"
    firsts = "select min(time) as time from events where tenant = 't' group by id"

    def by_day(count: str, source: str, _: int) -> Answer:
        rows = run(f"select {count}, {day} as day from {source} group by rollup(day)")
        # The total is the greatest count; its day is null in one database and 0 in the other.
        total = max(rows, key=lambda row: row[0])
        rows.remove(total)
        days = {row[1]: row[0] for row in rows}
        return [*(days.get(it, 0) for it in range(DAYS)), total[0]]

    ids = f"(select {sql.day_bits.format(day=day)} as days from events where {month} group by id)"

    def seen(bits: int) -> str:
        return f"sum(cast({sql.shared_bits.format(bits)} > 0 as integer))"

    def rolling(_: int) -> Answer:
        windows = (seen((2 << last) - (1 << max(0, last + 1 - WINDOW))) for last in range(DAYS))
        return run(f"select {', '.join(windows)} from {ids}")[0]

    def cohorts(_: int) -> Answer:
        each = ", ".join(seen(1 << it) for it in range(DAYS))
        rows = run(f"select {sql.shared_bits.format('-days')} as earliest, {each} from {ids} group by earliest")
        active = {row[0]: row[1:] for row in rows}
        return [count for it in range(1, DAYS) for count in active.get(1 << it, [0] * DAYS)[it:]]

    questions: dict[str, Question] = {
        "distinct": partial(by_day, sql.daily, f"events where {month}"),
        "new": partial(by_day, "count(*)", f"({firsts})"),
        "month": lambda _: run(f"select {sql.distinct} from events where {month}")[0],
        "rolling": rolling,
        "cohorts": cohorts,
    }
    return ask_all(questions, events)


def clickhouse(events: Events, is_tuned: bool = False) -> Figures:
    """Tuned, it has the fastest order and functions that were found for these questions and ids."""
    order = "id, time" if is_tuned else "time"
    daily = "groupBitmap(toUInt32(id))" if is_tuned else "uniqExact(id)"
    np.column_stack([events.times, events.ids]).astype("<u4").tofile("events.bin")
    # Imported by name, because the package declares types but has none for this class.
    session = importlib.import_module("chdb.session").Session("data")
    columns = "tenant LowCardinality(String), time UInt32, id UInt64"
    session.query(f"create table events ({columns}) engine MergeTree order by (tenant, {order})")
    source = "file('events.bin', RowBinary, 'time UInt32, id UInt32')"
    session.query(f"insert into events select 't', time, id from {source}")
    session.query("optimize table events final")

    def run(sql: str) -> list[list[int]]:
        lines = str(session.query(sql, "CSV")).split()
        return [[int(field) for field in line.split(",")] for line in lines]

    day_bits = "toInt64(groupBitOr(bitShiftLeft(toUInt32(1), {day})))"
    return in_sql(run, Dialect("uniqExact(id)", daily, day_bits, "bitAnd(days, {})"), events)


def duck(events: Events) -> Figures:
    import duckdb

    database = duckdb.connect("data.duckdb")
    database.register("drawn", {"time": events.times, "id": events.ids})
    database.execute("create table events as select 't' as tenant, time, id from drawn order by id, time")
    database.execute("checkpoint; set enable_progress_bar = false")

    def run(sql: str) -> list[list[int]]:
        return [list(row) for row in database.execute(sql).fetchall()]

    distinct = "count(distinct id)"
    return in_sql(run, Dialect(distinct, distinct, "bit_or(1 << {day})", "(days & ({}))"), events)


def main() -> None:
    peers: dict[str, Callable[[Events], Figures]] = {
        "clickhouse": clickhouse,
        "clickhouse-tuned": partial(clickhouse, is_tuned=True),
        "duckdb": duck,
    }
    parser = argparse.ArgumentParser(description="Runs in an empty directory.")
    parser.add_argument("contender", choices=["headcount", "deletions", *peers])
    parser.add_argument("--program", default="headcount")
    parser.add_argument("--events", type=int, default=30_000_000)
    parser.add_argument("--ids", type=int, default=0, help="by default, each id is new")
    parser.add_argument("--tenants", type=int, default=1, help="several need new ids")
    options = parser.parse_args()
    events = Events.draw(options.events, options.ids, options.tenants)
    peer = peers.get(options.contender)
    ours = deletions if options.contender == "deletions" else headcount
    print(json.dumps(peer(events) if peer else ours(events, options)))


if __name__ == "__main__":
    main()
