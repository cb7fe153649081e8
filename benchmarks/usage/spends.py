"""Spends under a monthly limit, on a month of the readings of `meters.py`. No limit is reached.

Invariant: a run fails unless every request succeeds, and the stored total grows by exactly the acknowledged amounts.
`cargo xtask bench` runs this; the last line is the result.
"""

import argparse
import contextlib
import http.client
import json
import random
import re
import select
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from meters import MODELS, REGIONS, USERS, bodies, columns, postgres_programs, psql
from usage import Events, Figures, Headcount, expect, serve
from year import MONTH, START

READINGS = 500_000
TENANTS = 1_000
# The stored readings end, and the spends begin, an hour before the end of the month.
NOW = START + MONTH - 3_600
ESTIMATED_TOKENS = 800
SETTLED_TOKENS = 500
MAX_TOKENS = 10**12
WARM_UP_SECONDS = 1
ANSWER_TIMEOUT_SECONDS = 60
ANSWER_MAX_BYTES = 4_096
PEERS = Path(__file__).resolve().parents[1] / "compare/peers"

POST = b"POST %b HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%b"
READING = (
    b'{"id":"%032x","tenant":"t%06d","time":%d,'
    b'"dimensions":{"model":"model-%d","region":"region-%d","user":"user-%05d"},'
)
VALUES = b'"values":{"input_tokens":%d,"cost":"0.0125"},'
LIMIT = b'"limits":[{"meter":"input_tokens","max":%d,"from":%d,"to":%d' % (MAX_TOKENS, START, START + MONTH)
CONTENT_LENGTH = re.compile(rb"content-length: (\d+)")


@dataclass(frozen=True)
class Workload:
    # Tenants are drawn uniformly from this many. The first is the largest.
    tenants: int = 1
    connections: int = 64
    is_per_user: bool = False
    is_settled: bool = False


WORKLOADS = {
    "users": Workload(is_per_user=True),
    "tenants": Workload(tenants=TENANTS),
    "serial": Workload(connections=1),
    "largest": Workload(),
    "settled": Workload(is_settled=True),
    "settled_tenants": Workload(tenants=TENANTS, is_settled=True),
}


def month() -> Events:
    """A third of the readings belong to the first tenant, and the others share the rest evenly."""
    places = np.arange(READINGS, dtype=np.int64)
    others = np.random.default_rng(1).integers(1, TENANTS, size=READINGS)
    return Events(places, np.where(places % 3 == 0, 0, others), START + places * (NOW - START) // READINGS)


def figures(rate: float, latencies_us: list[int]) -> Figures:
    p50, p99, longest = np.percentile(latencies_us, [50, 99, 100]).tolist()
    return {"spends_per_s": rate, "p50_us": p50, "p99_us": p99, "max_us": longest}


def requests(workload: Workload, seconds: int, latencies_us: list[int]) -> Iterator[bytes]:
    """The requests of one connection. The caller takes the next request when the previous one is answered."""
    estimate, settlement = VALUES % ESTIMATED_TOKENS + LIMIT, VALUES % SETTLED_TOKENS + b'"revision":1}'
    began = time.perf_counter()
    while (sent := time.perf_counter()) < began + seconds:
        bits = random.getrandbits(128)
        tenant, user, kind = bits % workload.tenants, (bits >> 64) % USERS, bits >> 100
        reading = READING % (bits, tenant, NOW + sent - began, kind % MODELS, kind % REGIONS, user)
        body = reading + estimate + (b',"where":["user:user-%05d"]}]}' % user if workload.is_per_user else b"}]}")
        yield POST % (b"/spend", len(body), body)
        latencies_us.append(int(1e6 * (time.perf_counter() - sent)))
        if workload.is_settled:
            body = reading + settlement
            yield POST % (b"/readings", len(body), body)


def receive_success(connection: socket.socket) -> None:
    answer = b""
    while part := connection.recv(ANSWER_MAX_BYTES):
        answer += part
        head, separator, body = answer.partition(b"\r\n\r\n")
        if separator and (length := CONTENT_LENGTH.search(head)) and len(body) == int(length[1]):
            break
    if not part or not answer.startswith(b"HTTP/1.1 200"):
        raise SystemExit(f"a request failed: {answer.decode() or 'the connection was closed'}")


def drive(port: int, workload: Workload, seconds: int) -> list[int]:
    """Returns each spend's latency in µs. Uses bare sockets, because an HTTP library would take the server's CPU."""
    latencies_us: list[int] = []
    with contextlib.ExitStack() as stack, select.epoll() as poll:
        active = {}
        for _ in range(workload.connections):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
            poll.register(connection, select.EPOLLIN)
            active[connection.fileno()] = connection, requests(workload, seconds, latencies_us)
        for connection, pending in active.values():
            connection.sendall(next(pending))
        while active:
            ready = poll.poll(ANSWER_TIMEOUT_SECONDS)
            expect("the server answers", bool(ready), True)
            for descriptor, _ in ready:
                connection, pending = active[descriptor]
                receive_success(connection)
                if request := next(pending, None):
                    connection.sendall(request)
                else:
                    poll.unregister(descriptor)
                    del active[descriptor]
    return latencies_us


def stored_tokens(service: Headcount) -> int:
    """Retries a 503, because a cluster's counters can still be applying the month of readings."""
    path = f"/meters/input_tokens?from={START}&to={START + MONTH}&limit={TENANTS}&consistency=strong"
    deadline = time.monotonic() + ANSWER_TIMEOUT_SECONDS
    while True:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", service.port)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            page = json.load(response)
        if page.get("exact"):
            return sum(int(tenant["total"]) for tenant in page["tenants"])
        if response.status not in (200, 503) or time.monotonic() > deadline:
            raise SystemExit(f"no exact total: {response.status} {page.get('detail', '')}")
        time.sleep(1)


def measure_headcount(service: Headcount, workload: Workload, seconds: int) -> Figures:
    before = stored_tokens(service)
    warm_up = drive(service.port, workload, WARM_UP_SECONDS)
    began, cpu_began = time.perf_counter(), time.process_time()
    latencies_us = drive(service.port, workload, seconds)
    took, cpu, count = time.perf_counter() - began, time.process_time() - cpu_began, len(latencies_us)
    tokens = SETTLED_TOKENS if workload.is_settled else ESTIMATED_TOKENS
    expect("the stored tokens", stored_tokens(service), before + tokens * (len(warm_up) + count))
    return figures(count / took, latencies_us) | {"generator_cpu_us": 1e6 * cpu / count}


def headcount(options: argparse.Namespace) -> dict[str, Figures]:
    with contextlib.ExitStack() as stack:
        service = Headcount(options.port, pid=0) if options.port else stack.enter_context(serve(options.program))
        if not stored_tokens(service):
            service.post("/readings", bodies(month()))
        if not options.port:
            service.settle()
        return {name: measure_headcount(service, WORKLOADS[name], options.seconds) for name in options.workloads}


def pgbench(workload: Workload, seconds: int) -> tuple[float, list[int]]:
    """Returns the rate, without the time to connect, and each spend's latency in µs."""
    variables = {"tenants": workload.tenants, "users": USERS, "per_user": int(workload.is_per_user)}
    variables |= {"now": NOW, "tokens": ESTIMATED_TOKENS, "max": MAX_TOKENS, "models": MODELS, "regions": REGIONS}
    command = [str(postgres_programs() / "pgbench"), f"--host={Path.cwd()}", "--username=postgres", "--no-vacuum"]
    command += ["--protocol=prepared", f"--client={workload.connections}", f"--time={seconds}", "--log"]
    command += [f"--file={PEERS / 'spend.sql'}", *(f"--define={name}={it}" for name, it in variables.items())]
    report = subprocess.check_output([*command, "postgres"], text=True)
    (log,) = Path().glob("pgbench_log.*")
    latencies_us = [int(line.split()[2]) for line in log.read_text().splitlines()]
    log.unlink()
    return float(report.split("tps = ")[1].split()[0]), latencies_us


def measure_postgres(run: Callable[[str], str], workload: Workload, seconds: int) -> Figures:
    def totals() -> list[int]:
        return [int(run(f"select sum(input_tokens) from {table}")) for table in ("readings", "balances")]

    # Removes the dead rows of the previous workload.
    run("vacuum analyze")
    before = totals()
    _, warm_up = pgbench(workload, WARM_UP_SECONDS)
    rate, latencies_us = pgbench(workload, seconds)
    spent = ESTIMATED_TOKENS * (len(warm_up) + len(latencies_us))
    expect("the stored tokens", totals(), [total + spent for total in before])
    return figures(rate, latencies_us)


def postgres(options: argparse.Namespace) -> dict[str, Figures]:
    """`fsync` and `synchronous_commit` are on by default."""
    if any(WORKLOADS[name].is_settled for name in options.workloads):
        raise SystemExit("settlements are measured only on Headcount")
    with psql() as run:
        np.savetxt("readings.csv", np.column_stack(columns(month())), fmt="%d", delimiter=",")
        run(f"\\set users {USERS}\n{(PEERS / 'spend-schema.sql').read_text()}")
        return {name: measure_postgres(run, WORKLOADS[name], options.seconds) for name in options.workloads}


def main() -> None:
    contenders = {"headcount": headcount, "postgres": postgres}
    parser = argparse.ArgumentParser(description="Runs in an empty directory.")
    parser.add_argument("contender", choices=contenders)
    parser.add_argument("--program", default="headcount")
    parser.add_argument("--port", type=int, help="of a running Headcount on 127.0.0.1, which is filled if it is empty")
    parser.add_argument("--workloads", nargs="*", choices=WORKLOADS, default=["users", "tenants", "serial", "largest"])
    parser.add_argument("--seconds", type=int, default=3, help="of each workload")
    options = parser.parse_args()
    print(json.dumps(contenders[options.contender](options)))


if __name__ == "__main__":
    main()
