"""PostgreSQL as a contender of `billing.py`, through psycopg. The statements are `compare/peers/billing-*.sql`.

Invariant: `fsync`, `synchronous_commit` and autovacuum keep their defaults, which are on.
"""

import contextlib
import importlib
import os
import queue
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from billing_workload import (
    CLIENT_BATCH_READINGS,
    DAYS,
    SPEND_CONNECTIONS,
    TENANTS,
    InvoiceLine,
    Page,
    Reading,
    Readings,
    month_start,
    tenant_name,
)
from meters import ndjson, postgres_programs, psql
from spends import PEERS
from usage import CONNECTIONS, DAY, seconds
from year import START

# The fields of `meters.LINE`, in COPY's text format.
ROW = "\t".join([32 * "x", "t######", "##########", "###", "0.####", "model-#", "region-#", "user-#####"]) + "\n"
BATCH_COLUMNS = {
    "id": "text",
    "tenant": "text",
    "time": "float8",
    "input_tokens": "int4",
    "cost": "numeric",
    "model": "text",
    "region": "text",
    "user_id": "text",
}
BACKUP = Path("backup")
SQL = {path.stem.removeprefix("billing-"): path.read_text() for path in PEERS.glob("billing-*.sql")}


def settings() -> str:
    """The usual advice for a dedicated server with an SSD."""
    memory_mb = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") >> 20
    return (
        f"shared_buffers={memory_mb // 4}MB effective_cache_size={memory_mb * 3 // 4}MB work_mem=256MB "
        "temp_buffers=64MB wal_buffers=64MB checkpoint_timeout=30min random_page_cost=1.1 timezone=UTC"
    )


class PostgresBilling:
    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.psycopg = importlib.import_module("psycopg")

        def connect() -> Any:
            options = {"user": "postgres", "client_encoding": "utf8", "autocommit": True}
            return stack.enter_context(self.psycopg.connect(host=str(Path.cwd()), **options))

        self.session = connect()
        self.session.execute(SQL["schema"])
        self.writers = [connect() for _ in range(CONNECTIONS)]
        columns = ", ".join(map(" ".join, BATCH_COLUMNS.items()))
        for writer in self.writers:
            writer.execute(f"create temporary table batch ({columns}) on commit delete rows")
        # The latest connection is reused first, so that its statement is prepared.
        self.spenders: queue.LifoQueue[Any] = queue.LifoQueue()
        for _ in range(SPEND_CONNECTIONS):
            self.spenders.put(connect())
        self.lines: list[InvoiceLine] = []

    def load_history(self, readings: Readings) -> None:
        """Copies straight into the table and builds the indexes afterwards, which shortens the run."""
        tenant, time, *rest = readings.columns
        at = time - START
        clock = [at // DAY + 1, at // 3_600 % 24, at // 60 % 60, at % 60]
        row = ROW.replace(10 * "#", f"{month_start(0):%Y-%m}-## ##:##:##Z")
        with self.session.cursor().copy(f"copy readings ({', '.join(BATCH_COLUMNS)}) from stdin") as copy:
            for body in ndjson(row, [tenant, *clock, *rest], readings.ids_seed):
                copy.write(body)
        totals = "select tenant, month_of(time), sum(input_tokens) from readings group by 1, 2"
        self.session.execute(f"analyze readings; insert into counters {totals}")
        self.session.execute(SQL["indexes"])

    @staticmethod
    @contextlib.contextmanager
    def batch(writer: Any, copy_format: str) -> Iterator[Any]:
        with writer.transaction():
            with writer.cursor().copy(f"copy batch from stdin (format {copy_format})") as copy:
                yield copy
            writer.execute(SQL["ingest"], prepare=True)

    def ingest(self, readings: Readings) -> float:
        bodies = list(readings.bodies(ROW))

        def ingest_share(connection: int) -> None:
            for body in bodies[connection::CONNECTIONS]:
                with self.batch(self.writers[connection], "text") as copy:
                    copy.write(body)

        with ThreadPoolExecutor(CONNECTIONS) as pool:
            return seconds(lambda: list(pool.map(ingest_share, range(CONNECTIONS))))

    def add_each(self, readings: list[Reading]) -> None:
        for first in range(0, len(readings), CLIENT_BATCH_READINGS):
            batch = readings[first : first + CLIENT_BATCH_READINGS]
            with self.batch(self.writers[0], "binary") as copy:
                copy.set_types(list(BATCH_COLUMNS.values()))
                for tenant, id, time, tokens, cost, model, region, user in batch:
                    copy.write_row((id, tenant, time.timestamp(), tokens, cost, model, region, user))

    def settle(self) -> None:
        self.session.execute("vacuum analyze readings, counters, invoice_lines")
        self.session.execute("checkpoint")

    def table_bytes(self, table: str) -> int:
        """With the indexes, but without the write-ahead log and the catalog."""
        return int(self.session.execute("select pg_total_relation_size(%s)", [table]).fetchone()[0])

    def data_bytes(self) -> int:
        return self.table_bytes("readings") + self.table_bytes("counters")

    def books_bytes(self) -> int:
        return self.table_bytes("invoice_lines")

    def limit_totals(self, month: int) -> list[int]:
        query = "select tenant, input_tokens from counters where month = %s"
        totals = dict(self.session.execute(query, [month_start(month)]).fetchall())
        return [totals.get(tenant_name(it), 0) for it in range(TENANTS)]

    def page(self, query: str, tenant: str, month: int) -> list[int]:
        start = month_start(month)
        parameters = {"tenant": tenant, "start": start, "end": month_start(month + 1)}
        days = [0] * DAYS
        for day, tokens in self.session.execute(query, parameters, prepare=True):
            days[(day - start).days] = tokens
        return days

    def usage_page(self, tenant: str, month: int) -> list[int]:
        return self.page(SQL["page"], tenant, month)

    def page_from_daily_totals(self) -> Page:
        """The table's upkeep and size are not charged to PostgreSQL."""
        self.session.execute(
            "create table daily as select tenant, date_bin('1 day', time, '2024-01-01Z') as day, "
            "sum(input_tokens) as tokens from readings group by 1, 2 order by 1, 2;"
            "alter table daily add primary key (tenant, day); analyze daily"
        )
        query = "select day, tokens from daily where tenant = %(tenant)s and day >= %(start)s and day < %(end)s"
        return lambda tenant, month: self.page(query, tenant, month)

    def spend(self, reading: Reading, maximum: int) -> bool:
        connection = self.spenders.get()
        try:
            return bool(connection.execute(SQL["spend"], reading._asdict() | {"max": maximum}, prepare=True).rowcount)
        finally:
            self.spenders.put(connection)

    def start_seat_limit(self, tenant: str, month: int) -> int:
        """Only the query for the counter row's initial value. Unlike `count(distinct)`, the subquery can hash."""
        users = "select distinct user_id from readings where tenant = %s and time >= %s and time < %s"
        parameters = [tenant, month_start(month), month_start(month + 1)]
        return int(self.session.execute(f"select count(*) from ({users}) users", parameters).fetchone()[0])

    def close(self, month: int) -> None:
        # With literal parameters, the file can have two statements.
        with self.session.transaction(), self.psycopg.ClientCursor(self.session) as cursor:
            cursor.execute(SQL["close"], {"end": month_start(month + 1)})
            cursor.nextset()
            self.lines = [InvoiceLine(*row) for row in cursor.fetchall()]

    def close_with_evidence(self, month: int) -> None:
        with self.session.transaction(), self.psycopg.ClientCursor(self.session) as cursor:
            cursor.execute("set transaction isolation level repeatable read")
            self.close(month)
            cursor.execute(SQL["evidence"], {"end": month_start(month + 1)})

    def evidence_count(self, month: int) -> int:
        query = "select sum(count) from evidence where closing = %s"
        return int(self.session.execute(query, [month_start(month + 1)]).fetchone()[0])

    def invoice_lines(self) -> list[InvoiceLine]:
        return self.lines

    def reopen(self, month: int) -> None:
        for table in "invoice_lines", "evidence", "closings":
            self.session.execute(f"delete from {table} where closing = %s", [month_start(month + 1)])
            self.session.execute(f"vacuum {table}")

    def back_up(self) -> None:
        """At the default rate of `headcount backup`."""
        shutil.rmtree(BACKUP, ignore_errors=True)
        command = [str(postgres_programs() / "pg_basebackup"), f"--host={Path.cwd()}", "--username=postgres"]
        subprocess.run([*command, f"--pgdata={BACKUP}", "--checkpoint=fast", "--max-rate=16M"], check=True)

    def expire(self, month: int) -> None:
        self.session.execute("delete from readings where time < %s", [month_start(month + 1)])
        self.session.execute("vacuum readings")


@contextlib.contextmanager
def postgres_billing() -> Iterator[PostgresBilling]:
    with psql(settings()), contextlib.ExitStack() as stack:
        yield PostgresBilling(stack)
