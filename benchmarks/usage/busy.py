"""A cluster when idle and when busy: counts beside posts, and spends beside a backfill, a closing and floods of posts.

Invariant: a run fails unless every post is accepted, every count is exact, and all totals equal NumPy's.
`cargo xtask bench` runs this; the last line is the result.

Each round starts a new cluster with one broker node and three counters. Every request has an API key. The steps are:

- Counts without posts: `headcount bench` reads the counts of 1,000 tenants with 100 items each, at the default
  consistency. With a second coordinator, all requests still go to the first.
- Counts beside posts: a second `headcount bench` posts 5,000 single items a second to the same tenants.
- A count after its post: one connection posts an item and then reads the tenant's count, for three seconds. Only the
  read is timed, and it must include the item.
- Spends without other work: the spends of `billing.py` arrive for ten seconds, 100 a second and up to 100 in flight.
  They also arrive during each later step.
- Backfill: 2 million readings arrive for an earlier month of the same customers, in bodies of 10,000 over four
  connections.
- Closing: `headcount close` closes the backfilled month.
- Floods: 1 million readings arrive in bodies of 50, and then 100,000 single readings, each over 64 connections.

A step with spends begins when the counters' compactions have ended. A spend's latency includes the client's retries. A
spend fails at the default deadline of the clients' `reserve`, and the percentiles include failed spends.

The backfill and the floods are prebuilt NDJSON, and each connection posts as soon as its previous request is
acknowledged. Their step lasts until all three counters have applied the readings, and the rate is for that whole time.
The counters are polled every 0.1 s, so a backlog of about 0.1 s means none.
"""

import argparse
import gc
import itertools
import json
import multiprocessing
import os
import socket
import statistics
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from billing import (
    CURRENT,
    JOB_SECONDS_MIN,
    MEASURED,
    PREVIOUS,
    Job,
    Spender,
    check_invoice,
    check_limits,
    drawn,
    progress,
    repeated,
)
from billing_headcount import HeadcountBilling
from billing_workload import TENANTS, Month, Readings
from meters import BODY_READINGS, LINE
from replicated import Cluster, cluster, url, wait_until
from spends import WARM_UP_SECONDS, add_key, ask, authorize, exchange, receive_success
from usage import Figures, Headcount, expect

COUNT_SECONDS = 3
POSTS_PER_SECOND = 5_000
# A spend that takes longer has failed. It is the default deadline of the clients' `reserve`.
SPEND_DEADLINE_SECONDS = 5
# Spends do not wait for each other unless their mean latency exceeds a second.
SPEND_CONNECTIONS = 100
# Each connection needs at least one request.
READINGS_MIN = 4 * BODY_READINGS


class Posts(NamedTuple):
    # The readings, as a share of `--readings`.
    share: float
    body_readings: int
    connections: int


BACKFILL = Posts(1, BODY_READINGS, 4)
FLOODS = {"small_posts": Posts(0.5, 50, 64), "single_posts": Posts(0.05, 1, 64)}


def percentiles(latencies_us: list[float]) -> Figures:
    p50, p99, longest = np.percentile(latencies_us, [50, 99, 100]).tolist()
    return {"p50_us": p50, "p99_us": p99, "max_us": longest}


def request(service: Headcount, method_and_path: str, body: bytes = b"") -> bytes:
    headers = service.headers | {"Host": "localhost", "Content-Length": str(len(body))}
    lines = [f"{method_and_path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    return "\r\n".join(lines).encode() + b"\r\n\r\n" + body


def bench(contender: HeadcountBilling, *options: str) -> Any:
    """Runs `headcount bench`, always on the same 1,000 tenants, and returns its report."""
    command = [contender.program, "bench", "--json", "--prefix=counted", f"--url={url(contender.service.port)}"]
    environment = os.environ | {"HEADCOUNT_KEY": contender.key}
    report = json.loads(subprocess.check_output([*command, *options], env=environment))
    for field in "refused", "in_doubt", "not_exact":
        expect(field, report[field], 0)
    return report


def counts(contender: HeadcountBilling) -> Figures:
    report = bench(contender, "--work=counts", f"--duration-s={COUNT_SECONDS}")
    latencies = {f"{name}_us": report["latency_us"][name] for name in ("p50", "p99", "max")}
    return latencies | {"requests_per_s": report["requests_per_s"]}


def counts_beside_posts(contender: HeadcountBilling) -> Figures:
    """Both begin with a warm-up, and the posts outlast the counts."""
    with ThreadPoolExecutor(1) as pool:
        seconds = COUNT_SECONDS + WARM_UP_SECONDS
        posts = pool.submit(bench, contender, f"--rate={POSTS_PER_SECOND}", f"--duration-s={seconds}")
        return counts(contender) | {"posts_per_s": posts.result()["requests_per_s"]}


def counts_after_posts(service: Headcount) -> Figures:
    """One connection posts an item, and then reads the tenant's count. Only the read is timed."""
    latencies_us: list[float] = []
    read, end = request(service, "GET /items/own/count"), time.perf_counter() + COUNT_SECONDS
    with socket.create_connection(("127.0.0.1", service.port)) as connection:
        while time.perf_counter() < end:
            connection.sendall(request(service, "POST /items", b'{"tenant":"own","id":"%d"}' % len(latencies_us)))
            receive_success(connection)
            began = time.perf_counter()
            connection.sendall(read)
            body = receive_success(connection)
            latencies_us.append(1e6 * (time.perf_counter() - began))
            expect("the count", json.loads(body), {"tenant": "own", "count": len(latencies_us), "exact": True})
    return percentiles(latencies_us)


def measure_counts(contender: HeadcountBilling) -> dict[str, Figures]:
    progress("counts")
    bench(contender, "--items-per-request=1000", "--connections=4", "--requests=100", "--warmup-s=0", "--settle")
    return {
        "idle_counts": counts(contender),
        "busy_counts": counts_beside_posts(contender),
        "own_counts": counts_after_posts(contender.service),
    }


def send(service: Headcount, posts: Posts, readings: Readings) -> Job:
    """Returns the time from the first request to the last acknowledgement. The requests are built before."""
    size = posts.body_readings * len(LINE)
    bodies = (lines[at : at + size] for lines in readings.bodies(LINE) for at in range(0, len(lines), size))
    requests = [request(service, "POST /readings", body) for body in bodies]
    began = time.perf_counter()
    exchange(service, [iter(requests[at :: posts.connections]) for at in range(posts.connections)])
    return Job(began, time.perf_counter())


def items_by_counter(service: Headcount) -> list[int]:
    """Readings are not items. A counter that does not answer has none."""
    return [counter["items"] or 0 for counter in ask(service, "/counters")[1]["counters"]]


def wait_for_all_counters(service: Headcount, items_before: int) -> None:
    """Posts an item. A counter applies its queue in order, so one that has the item has all earlier readings."""
    service.send("POST", "/items", [b'{"tenant":"last","id":"%d"}' % items_before])
    wait_until("all counters have the item", lambda: set(items_by_counter(service)) == {items_before + 1})


class Spends:
    """Measures the spends of `billing.py` during one job after the other."""

    def __init__(self, contender: HeadcountBilling, nodes: Cluster) -> None:
        self.contender, self.nodes = contender, nodes
        # Each set of readings has its own series, and so its own ids.
        self.series = itertools.count()
        self.tokens = np.zeros(TENANTS, dtype=np.int64)

    def during(self, run: Callable[[], list[Job]]) -> Figures:
        wait_until("the compactions have ended", self.nodes.is_idle)
        spender = Spender(self.contender, next(self.series), SPEND_CONNECTIONS)
        # A collection over the harness's objects would count as a spend's latency.
        gc.freeze()
        with spender.running():
            time.sleep(WARM_UP_SECONDS)
            jobs = run()
        self.tokens += spender.tokens()
        latencies_us = spender.latencies_us(jobs)
        return percentiles(latencies_us) | {
            "spends": len(latencies_us),
            "failed_count": sum(it > 1e6 * SPEND_DEADLINE_SECONDS for it in latencies_us),
            "job_seconds": statistics.median(end - start for start, end in jobs),
        }

    def during_posts(self, posts: Posts, month: Month, readings: int) -> Figures:
        """The job lasts until all counters have the readings."""
        progress(f"spends during posts of {posts.body_readings}")
        service, count = self.contender.service, int(posts.share * readings)
        posted, items_before = drawn(month, count, next(self.series)), max(items_by_counter(service))
        figures: Figures = {}

        def run() -> list[Job]:
            # In this process, the sender would compete with the spends for Python's interpreter lock.
            with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
                began, acknowledged = pool.submit(send, service, posts, posted).result()
                wait_for_all_counters(service, items_before)
                ended = time.perf_counter()
            figures.update(items_per_s=count / (ended - began), backlog_seconds=ended - acknowledged)
            return [Job(began, ended)]

        return self.during(run) | figures


def measure_spends(contender: HeadcountBilling, nodes: Cluster, readings: int) -> dict[str, Figures]:
    # The coordinator takes the lock, and each limit gets a running total.
    check_limits(contender, CURRENT, [0] * TENANTS)
    spends, backfilled, flooded = Spends(contender, nodes), Month(PREVIOUS), Month(MEASURED)
    progress("spends alone")
    figures = {"idle": spends.during(partial(repeated, partial(time.sleep, JOB_SECONDS_MIN)))}
    figures["backfill"] = spends.during_posts(BACKFILL, backfilled, readings)
    progress("spends during the closing")
    close, reopen = partial(contender.close, PREVIOUS), partial(contender.reopen, PREVIOUS)
    figures["closing"] = spends.during(partial(repeated, close, reopen))
    figures |= {name: spends.during_posts(posts, flooded, readings) for name, posts in FLOODS.items()}
    progress("checking the totals")
    check_invoice(contender, backfilled.close())
    check_limits(contender, MEASURED, flooded.tokens.sum(axis=1).tolist())
    check_limits(contender, CURRENT, spends.tokens.tolist())
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs in an empty directory, with the packages of requirements.txt.")
    parser.add_argument("contender", choices=["headcount"])
    parser.add_argument("--program", default="headcount")
    parser.add_argument("--secrets", type=Path, required=True, help="as for spends.py")
    parser.add_argument("--readings", type=int, default=2_000_000, help=f"of the backfill; at least {READINGS_MIN:,}")
    parser.add_argument("--coordinators", type=int, default=1, help="with several, only counts are measured")
    options = parser.parse_args()
    if options.readings < READINGS_MIN:
        parser.error(f"--readings must be at least {READINGS_MIN:,}")
    authorization = add_key(options.program)
    with cluster(options.program, options.secrets, partitions=1, coordinators=options.coordinators) as nodes:
        service = nodes.coordinators[0]
        authorize(service, authorization)
        contender = HeadcountBilling(options.program, service, authorization.removeprefix("Bearer "))
        with contender.client:
            figures = measure_counts(contender)
            if options.coordinators == 1:
                figures |= measure_spends(contender, nodes, options.readings)
    print(json.dumps(figures))


if __name__ == "__main__":
    main()
