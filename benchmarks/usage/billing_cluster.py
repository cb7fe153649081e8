"""Spends during routine jobs on three copies: a Headcount cluster, or PostgreSQL with two streaming standbys.

Invariant: an invoice line or a limit's total that differs from NumPy's fails the run, and so does a total of the
replaced replica. `cargo xtask bench` runs this; the last line is the result.
"""

import argparse
import contextlib
import gc
import json
import shutil
import statistics
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Protocol

from billing import (
    CURRENT,
    PREVIOUS,
    READINGS_MIN,
    WARM_UP_SECONDS,
    Job,
    Spender,
    check_invoice,
    check_limits,
    drawn,
    progress,
    repeated,
)
from billing_headcount import BACKUP, HeadcountBilling, directory_bytes
from billing_postgres import PostgresBilling, settings
from billing_workload import TENANTS, Contender, Month, Readings, month_start, tenant_name
from busy import items_by_counter, percentiles, wait_for_all_counters
from meters import psql
from replicated import COUNTERS, Cluster, cluster, new_standby, wait_until
from spends import add_key, ask, authorize
from usage import Figures, expect

STANDBYS = "standby_1", "standby_2"
# A short job is repeated, so that the p99 is of at least 600 spends.
JOB_SECONDS_MIN = 6


class Replicated(Contender, Protocol):
    """A contender with three copies. `settle` waits for all of them, and `data_bytes` includes all of them."""

    def remove_replica(self) -> None:
        """Stops the last replica, and deletes its files."""

    def rebuild_replica(self) -> None:
        """Returns when that replica has caught up."""

    def replica_tokens(self, months: list[int]) -> list[list[int]]:
        """The tokens that the last replica has, by month and tenant. No other call may follow."""


class HeadcountCluster(HeadcountBilling):
    def __init__(self, program: str, nodes: Cluster, key: str, secrets: Path) -> None:
        super().__init__(program, nodes.coordinators[0], key)
        self.nodes, self.secrets = nodes, secrets

    def settle(self) -> None:
        wait_for_all_counters(self.service, max(items_by_counter(self.service)))
        wait_until("the compactions have ended", self.nodes.is_idle)

    def data_bytes(self) -> int:
        return sum(directory_bytes(Path(name)) for name in COUNTERS)

    def back_up(self) -> None:
        shutil.rmtree(BACKUP, ignore_errors=True)
        self.run("backup", f"--to={BACKUP}", f"--cluster-secret-file={self.secrets / 'cluster-secret'}")

    def remove_replica(self) -> None:
        self.nodes.counters[-1].stop()
        shutil.rmtree(COUNTERS[-1])

    def rebuild_replica(self) -> None:
        def states() -> set[str]:
            return {counter["state"] for counter in ask(self.service, "/counters")[1]["counters"]}

        self.nodes.counters[-1].start()
        wait_until("all counters are complete", lambda: states() == {"complete"})
        wait_for_all_counters(self.service, max(items_by_counter(self.service)))

    def replica_tokens(self, months: list[int]) -> list[list[int]]:
        """Stops the other counters, so that only this one can answer. A spend would need a majority, so this reads."""
        for counter in self.nodes.counters[:-1]:
            counter.stop()
        return [[sum(self.usage_page(tenant_name(it), month)) for it in range(TENANTS)] for month in months]


class PostgresCluster(PostgresBilling):
    """A commit waits until the primary and one standby have synced it."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        super().__init__(stack)
        self.servers = {name: stack.enter_context(contextlib.ExitStack()) for name in STANDBYS}
        self.standbys: dict[str, Callable[[str], str]] = {}
        # A session that ends drops its temporary tables. That commit would wait forever for the stopped standbys.
        stack.callback(self.set_quorum, "")

    def set_quorum(self, quorum: str) -> None:
        self.session.execute(f"alter system set synchronous_standby_names = '{quorum}'")
        self.session.execute("select pg_reload_conf()")

    def start_standby(self, name: str) -> None:
        self.standbys[name] = self.servers[name].enter_context(new_standby(name, settings()))

    def wait_for_standbys(self) -> None:
        """Waits until both belong to the quorum, and have replayed all commits so far."""
        (position,) = self.session.execute("select pg_current_wal_flush_lsn()::text").fetchone()
        query = (
            "select count(*) from pg_stat_replication "
            "where state = 'streaming' and sync_state = 'quorum' and replay_lsn >= %s::pg_lsn"
        )

        def have_caught_up() -> bool:
            return bool(self.session.execute(query, [position]).fetchone()[0] == len(STANDBYS))

        wait_until("the standbys have caught up", have_caught_up)

    def load_history(self, readings: Readings) -> None:
        """Adds the standbys after the load, which shortens the run."""
        super().load_history(readings)
        for name in STANDBYS:
            self.start_standby(name)
        self.set_quorum(f"ANY 1 ({', '.join(STANDBYS)})")

    def settle(self) -> None:
        super().settle()
        self.wait_for_standbys()
        for standby in self.standbys.values():
            standby("checkpoint")

    def data_bytes(self) -> int:
        """A standby's tables are physical copies, so they have the primary's size."""
        return (1 + len(STANDBYS)) * super().data_bytes()

    def books_bytes(self) -> int:
        return (1 + len(STANDBYS)) * super().books_bytes()

    def remove_replica(self) -> None:
        self.servers[STANDBYS[-1]].close()
        shutil.rmtree(STANDBYS[-1])

    def rebuild_replica(self) -> None:
        self.start_standby(STANDBYS[-1])
        self.wait_for_standbys()

    def replica_tokens(self, months: list[int]) -> list[list[int]]:
        def tokens(month: int) -> list[int]:
            query = f"select tenant, sum(input_tokens) from readings where month_of(time) = '{month_start(month)}'"
            totals = dict(row.split("|") for row in self.standbys[STANDBYS[-1]](f"{query} group by 1").split())
            return [int(totals.get(tenant_name(it), 0)) for it in range(TENANTS)]

        self.wait_for_standbys()
        return [tokens(month) for month in months]


@contextlib.contextmanager
def headcount_cluster(program: str, secrets: Path) -> Iterator[Replicated]:
    authorization = add_key(program)
    with cluster(program, secrets, partitions=1, coordinators=1) as nodes:
        authorize(nodes.coordinators[0], authorization)
        contender = HeadcountCluster(program, nodes, authorization.removeprefix("Bearer "), secrets)
        with contender.client:
            yield contender


@contextlib.contextmanager
def postgres_cluster() -> Iterator[Replicated]:
    with psql(settings()), contextlib.ExitStack() as stack:
        yield PostgresCluster(stack)


def run_jobs(contender: Replicated) -> dict[str, list[Job]]:
    def repeat(name: str, run: Callable[[], None], undo: Callable[[], None] = lambda: None) -> None:
        progress(f"spends: {name}")
        # The pause keeps the spends that one job has delayed out of the next job's figures.
        time.sleep(WARM_UP_SECONDS)
        jobs[name] = repeated(run, undo, JOB_SECONDS_MIN)

    jobs: dict[str, list[Job]] = {}
    repeat("idle", partial(time.sleep, JOB_SECONDS_MIN))
    repeat("closing", partial(contender.close, PREVIOUS), partial(contender.reopen, PREVIOUS))
    repeat("backup", contender.back_up)
    contender.remove_replica()
    repeat("replacement", contender.rebuild_replica, contender.remove_replica)
    return jobs


def job_figures(spender: Spender, jobs: list[Job]) -> Figures:
    latencies_us = spender.latencies_us(jobs)
    job_seconds = statistics.median(end - start for start, end in jobs)
    return percentiles(latencies_us) | {"spends": len(latencies_us), "jobs": len(jobs), "job_seconds": job_seconds}


def measure(contender: Replicated, count: int) -> dict[str, object]:
    progress("loading the month")
    month = Month(PREVIOUS)
    contender.load_history(drawn(month, count, PREVIOUS))
    contender.settle()
    data_bytes = contender.data_bytes()
    # In a Headcount cluster, the coordinator takes the lock, and each limit gets a running total.
    check_limits(contender, CURRENT, [0] * TENANTS)
    spender = Spender(contender)
    # A collection over the harness's objects would count as a spend's latency.
    gc.freeze()
    with spender.running():
        jobs = run_jobs(contender)
        progress("awaiting the last spends")
    progress("checking the totals")
    check_invoice(contender, month.close())
    expect("a spend above its limit is admitted", contender.spend(spender.contents[0]._replace(id="over"), 0), False)
    check_limits(contender, CURRENT, spender.tokens())
    books_bytes = contender.books_bytes()
    tokens = [month.tokens.sum(axis=1).tolist(), spender.tokens()]
    expect("the tokens of the replaced replica", contender.replica_tokens([PREVIOUS, CURRENT]), tokens)
    figures = {name: job_figures(spender, runs) for name, runs in jobs.items()}
    return {**figures, "disk_bytes": data_bytes + books_bytes, "books_bytes": books_bytes, "readings": count}


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs in an empty directory, with the packages of requirements.txt.")
    parser.add_argument("contender", choices=["headcount", "postgres"])
    parser.add_argument("--program", default="headcount")
    parser.add_argument("--secrets", type=Path, help="for headcount, as for spends.py")
    parser.add_argument("--readings", type=int, default=1_000_000, help=f"of the month; at least {READINGS_MIN:,}")
    options = parser.parse_args()
    if options.readings < READINGS_MIN:
        parser.error(f"--readings must be at least {READINGS_MIN:,}")
    is_headcount = options.contender == "headcount"
    if is_headcount and not options.secrets:
        parser.error("headcount needs --secrets")
    with headcount_cluster(options.program, options.secrets) if is_headcount else postgres_cluster() as contender:
        figures = measure(contender, options.readings)
    print(json.dumps(figures))


if __name__ == "__main__":
    main()
