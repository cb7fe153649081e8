"""Spends under a monthly limit, on a month of the readings of `meters.py`. No limit is reached.

Invariant: a run fails unless every request succeeds, and the stored totals grow by exactly the acknowledged amounts.
`cargo xtask bench` runs this; the last line is the result.
"""

import argparse
import contextlib
import gc
import http.client
import json
import random
import re
import select
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from meters import MODELS, REGIONS, USERS, bodies, columns, postgres_programs, psql
from replicated import cluster, synchronous_standby, url, wait_until
from usage import Events, Figures, Headcount, expect, serve
from year import MONTH, START

TENANTS = 1_000
# The contenders that can be clusters, with their numbers of partitions and coordinators.
CLUSTERS = {"headcount": (1, 1), "forwarded": (1, 2), "four-partitions": (4, 1)}
# The stored readings end, and the spends begin, an hour before the end of the month.
NOW = START + MONTH - 3_600
ESTIMATED_TOKENS = 800
SETTLED_TOKENS = 500
LIMIT_MAX = 10**12
# After a workload, the limits of this many of its spends are checked.
CHECKED_SPENDS = 5
WARM_UP_SECONDS = 1
ANSWER_TIMEOUT_SECONDS = 60
ANSWER_MAX_BYTES = 4_096
PEERS = Path(__file__).resolve().parents[1] / "compare/peers"

POST = (
    b"POST %b HTTP/1.1\r\nHost: localhost\r\nAuthorization: %b\r\n"
    b"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%b"
)
READING = (
    b'{"id":"%032x","tenant":"t%06d","time":%d,'
    b'"dimensions":{"model":"model-%d","region":"region-%d","user":"user-%05d"},'
)
VALUES = b'"values":{"input_tokens":%d,"cost":"0.0125"},'
LIMIT = b'"limits":[{"meter":"input_tokens","max":%%d,"from":%d,"to":%d%%b}]}' % (START, START + MONTH)
CONTENT_LENGTH = re.compile(rb"content-length: (\d+)")


@dataclass(frozen=True)
class Workload:
    # Tenants are drawn uniformly from this many. The first is the largest.
    tenants: int = 1
    connections: int = 64
    is_per_user: bool = False
    # Divides each user's limit further.
    is_per_model: bool = False
    # Limits the number of users instead of the tokens.
    is_seats: bool = False
    is_settled: bool = False
    # Stores estimates, which a reading without a revision settles.
    is_reserved: bool = False


WORKLOADS = {
    "users": Workload(is_per_user=True),
    "tenants": Workload(tenants=TENANTS),
    "serial": Workload(connections=1),
    "largest": Workload(),
    "models": Workload(is_per_user=True, is_per_model=True),
    "seats": Workload(is_seats=True),
    "settled": Workload(is_settled=True),
    "settled_tenants": Workload(tenants=TENANTS, is_settled=True),
    "reserved": Workload(is_settled=True, is_reserved=True),
    # Every estimate stays open.
    "open": Workload(is_reserved=True),
}


class Spend(NamedTuple):
    tenant: int
    user: int
    model: int
    tokens: int


@dataclass
class Acknowledged:
    spends: list[Spend] = field(default_factory=list)
    latencies_us: list[int] = field(default_factory=list)


class Ledger:
    """The readings that Headcount must have, as rows with the fields of `Spend`."""

    def __init__(self, events: Events) -> None:
        _, tenant, _, tokens, _, model, _, user = columns(events)
        self.rows = np.column_stack([tenant, user, model, tokens])
        # The tokens of open estimates, which count only in limits.
        self.held = 0

    def add(self, spends: list[Spend]) -> None:
        self.rows = np.vstack([self.rows, spends])

    def tokens(self) -> int:
        return int(self.rows[:, -1].sum()) - self.held

    def limit_total(self, workload: Workload, spend: Spend) -> int:
        tenant, user, model, tokens = self.rows.T
        matches = tenant == spend.tenant
        if workload.is_per_user:
            matches &= user == spend.user
        if workload.is_per_model:
            matches &= model == spend.model
        return len(np.unique(user[matches])) if workload.is_seats else int(tokens[matches].sum())


def month(readings: int) -> Events:
    """A third of the readings belong to the first tenant, and the others share the rest evenly."""
    places = np.arange(readings, dtype=np.int64)
    others = np.random.default_rng(1).integers(1, TENANTS, size=readings)
    return Events(places, np.where(places % 3 == 0, 0, others), START + places * (NOW - START) // readings)


def figures(rate: float, latencies_us: list[int]) -> Figures:
    p50, p99, longest = np.percentile(latencies_us, [50, 99, 100]).tolist()
    return {"spends_per_s": rate, "p50_us": p50, "p99_us": p99, "max_us": longest}


def limits(workload: Workload, spend: Spend, maximum: int) -> bytes:
    """The end of a spend's body."""
    fields = b',"measure":"distinct","of":"user"' if workload.is_seats else b""
    if workload.is_per_user:
        model = b',"model:model-%d"' % spend.model if workload.is_per_model else b""
        fields += b',"where":["user:user-%05d"%b]' % (spend.user, model)
    return LIMIT % (maximum, fields)


def requests(service: Headcount, workload: Workload, seconds: int, acknowledged: Acknowledged) -> Iterator[bytes]:
    """The requests of one connection. The caller takes the next request when the previous one is answered."""
    route, revision = (b"/reserve", 0) if workload.is_reserved else (b"/spend", 2)
    estimate, settlement = VALUES % ESTIMATED_TOKENS, VALUES % SETTLED_TOKENS + b'"revision":%d}' % revision
    tokens = SETTLED_TOKENS if workload.is_settled else ESTIMATED_TOKENS
    authorization = service.headers["Authorization"].encode()
    began = time.perf_counter()
    while (sent := time.perf_counter()) < began + seconds:
        bits = random.getrandbits(128)
        kind = bits >> 100
        spend = Spend(bits % workload.tenants, (bits >> 64) % USERS, kind % MODELS, tokens)
        reading = READING % (bits, spend.tenant, NOW + sent - began, spend.model, kind % REGIONS, spend.user)
        body = reading + estimate + limits(workload, spend, LIMIT_MAX)
        yield POST % (route, authorization, len(body), body)
        acknowledged.latencies_us.append(int(1e6 * (time.perf_counter() - sent)))
        acknowledged.spends.append(spend)
        if workload.is_settled:
            body = reading + settlement
            yield POST % (b"/readings", authorization, len(body), body)


def receive_success(connection: socket.socket) -> bytes:
    """Returns the body of the answer."""
    answer = b""
    while part := connection.recv(ANSWER_MAX_BYTES):
        answer += part
        head, separator, body = answer.partition(b"\r\n\r\n")
        if separator and (length := CONTENT_LENGTH.search(head)) and len(body) == int(length[1]):
            break
    if not part or not answer.startswith(b"HTTP/1.1 200"):
        raise SystemExit(f"a request failed: {answer.decode() or 'the connection was closed'}")
    return body


def exchange(service: Headcount, shares: list[Iterator[bytes]]) -> None:
    """Sends each share of requests over its own bare socket, because an HTTP library would take the server's CPU."""
    with contextlib.ExitStack() as stack, select.epoll() as poll:
        active = {}
        for share in shares:
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", service.port)))
            poll.register(connection, select.EPOLLIN)
            active[connection.fileno()] = connection, share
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


def drive(service: Headcount, workload: Workload, seconds: int) -> Acknowledged:
    acknowledged = Acknowledged()
    exchange(service, [requests(service, workload, seconds, acknowledged) for _ in range(workload.connections)])
    return acknowledged


def ask(service: Headcount, path: str, body: bytes | None = None) -> tuple[int, Any]:
    """Returns the status and the JSON of any answer."""
    headers = service.headers | {"Content-Type": "application/json"}
    connection = http.client.HTTPConnection("127.0.0.1", service.port, timeout=ANSWER_TIMEOUT_SECONDS)
    with contextlib.closing(connection):
        connection.request("POST" if body else "GET", path, body, headers)
        response = connection.getresponse()
        return response.status, json.load(response)


def stored_tokens(service: Headcount) -> int:
    """Retries a 503, because a cluster's counters can still be applying the month of readings."""
    path = f"/meters/input_tokens?from={START}&to={START + MONTH}&limit={TENANTS}&consistency=strong"
    deadline = time.monotonic() + ANSWER_TIMEOUT_SECONDS
    while True:
        status, page = ask(service, path)
        if page.get("exact"):
            return sum(int(tenant["total"]) for tenant in page["tenants"])
        if status not in (200, 503) or time.monotonic() > deadline:
            raise SystemExit(f"no exact total: {status} {page.get('detail', '')}")
        time.sleep(1)


def check_limit(service: Headcount, ledger: Ledger, workload: Workload, spend: Spend) -> None:
    """With the expected total as its maximum, a spend must be refused, and must report that total."""
    total = ledger.limit_total(workload, spend)
    # Only a new user needs a seat.
    user = USERS if workload.is_seats else spend.user
    reading = READING % (random.getrandbits(128), spend.tenant, NOW, spend.model, 0, user)
    status, answer = ask(service, "/spend", reading + VALUES % 1 + limits(workload, spend, total))
    expect(f"the status of {answer}", status, 402)
    expect("the limit's total", int(answer["limits"][0]["total"]), total)


def measure_headcount(service: Headcount, ledger: Ledger, workload: Workload, seconds: int) -> Figures:
    warm_up = drive(service, workload, WARM_UP_SECONDS)
    began, cpu_began = time.perf_counter(), time.process_time()
    measured = drive(service, workload, seconds)
    took, cpu, count = time.perf_counter() - began, time.process_time() - cpu_began, len(measured.spends)
    ledger.add(warm_up.spends + measured.spends)
    if workload.is_reserved and not workload.is_settled:
        ledger.held += ESTIMATED_TOKENS * len(warm_up.spends + measured.spends)
    for spend in random.choices(measured.spends, k=CHECKED_SPENDS):
        check_limit(service, ledger, workload, spend)
    expect("the stored tokens", stored_tokens(service), ledger.tokens())
    return figures(count / took, measured.latencies_us) | {"generator_cpu_us": 1e6 * cpu / count}


def add_key(program: str, *more_scopes: str) -> str:
    """Creates the key where a single node looks for keys. Returns the value of `Authorization`."""
    Path("data").mkdir()
    command = [program, "key", "add", "bench", "--scope=read", "--scope=write", "--scope=metrics", "--data-dir=data"]
    command += [f"--scope={it}" for it in more_scopes]
    return f"Bearer {subprocess.check_output(command, text=True).strip()}"


def authorize(service: Headcount, authorization: str) -> None:
    expect("the status without a key", ask(service, "/spend", b"{}")[0], 401)
    service.headers["Authorization"] = authorization


def fill(service: Headcount, readings: int) -> Ledger:
    events = month(readings)
    ledger = Ledger(events)
    service.post("/readings", bodies(events))
    expect("the stored tokens", stored_tokens(service), ledger.tokens())
    return ledger


def measure_all(service: Headcount, ledger: Ledger, options: argparse.Namespace) -> dict[str, Figures]:
    # A collection over all acknowledged spends would count as the server's latency.
    gc.disable()
    return {name: measure_headcount(service, ledger, WORKLOADS[name], options.seconds) for name in options.workloads}


def headcount_cluster(options: argparse.Namespace) -> dict[str, Figures]:
    """The first coordinator holds the spend lock, and the last one gets the spends."""
    authorization = add_key(options.program)
    with cluster(options.program, options.secrets, *CLUSTERS[options.contender]) as nodes:
        for coordinator in nodes.coordinators:
            authorize(coordinator, authorization)
        holder, service = nodes.coordinators[0], nodes.coordinators[-1]

        def is_holder_known() -> bool:
            return bool(ask(service, "/counters")[1].get("spend_lock", {}).get("url") == url(holder.port))

        ledger = fill(holder, options.readings)
        wait_until("the compactions have ended", nodes.is_idle)
        # The first spend takes the lock.
        ledger.add(drive(holder, WORKLOADS["serial"], WARM_UP_SECONDS).spends)
        wait_until("the first coordinator holds the lock", is_holder_known)
        measured = measure_all(service, ledger, options)
        expect("the first coordinator still holds the lock", is_holder_known(), True)
        return measured


def single_node(options: argparse.Namespace) -> dict[str, Figures]:
    authorization = add_key(options.program)
    with serve(options.program) as service:
        authorize(service, authorization)
        ledger = fill(service, options.readings)
        service.settle()
        return measure_all(service, ledger, options)


def pgbench(workload: Workload, seconds: int) -> tuple[float, list[int]]:
    """Returns the rate, without the time to connect, and each spend's latency in µs."""
    variables = {"tenants": workload.tenants, "users": USERS, "models": MODELS, "regions": REGIONS}
    variables |= {"per_user": int(workload.is_per_user), "per_model": int(workload.is_per_model)}
    variables |= {"now": NOW, "tokens": ESTIMATED_TOKENS, "max": LIMIT_MAX}
    script = PEERS / ("seat.sql" if workload.is_seats else "spend.sql")
    command = [str(postgres_programs() / "pgbench"), f"--host={Path.cwd()}", "--username=postgres", "--no-vacuum"]
    command += ["--protocol=prepared", f"--client={workload.connections}", f"--time={seconds}", "--log"]
    command += [f"--file={script}", *(f"--define={name}={it}" for name, it in variables.items())]
    report = subprocess.check_output([*command, "postgres"], text=True)
    (log,) = Path().glob("pgbench_log.*")
    latencies_us = [int(line.split()[2]) for line in log.read_text().splitlines()]
    log.unlink()
    return float(report.split("tps = ")[1].split()[0]), latencies_us


def measure_postgres(run: Callable[[str], str], workload: Workload, seconds: int) -> Figures:
    def totals() -> list[int]:
        limited = f"balances where (user_id >= 0) = {workload.is_per_user} and (model >= 0) = {workload.is_per_model}"
        sources = ["readings"] if workload.is_seats else ["readings", limited]
        return [int(run(f"select sum(input_tokens) from {source}")) for source in sources]

    if workload.is_seats:
        # The other workloads add users without giving them seats.
        run(f"\\set max {LIMIT_MAX}\n{(PEERS / 'seat-schema.sql').read_text()}")
    # Removes the dead rows of the previous workload.
    run("vacuum analyze")
    before = totals()
    _, warm_up = pgbench(workload, WARM_UP_SECONDS)
    rate, latencies_us = pgbench(workload, seconds)
    spent = ESTIMATED_TOKENS * (len(warm_up) + len(latencies_us))
    expect("the stored tokens", totals(), [total + spent for total in before])
    if workload.is_seats:
        users = int(run("select count(distinct user_id) from readings where tenant = 0"))
        expect("the used seats", int(run("select used from seat_counts where tenant = 0")), users)
    return figures(rate, latencies_us)


def postgres(options: argparse.Namespace) -> dict[str, Figures]:
    """`fsync` and `synchronous_commit` are on by default."""
    if any(WORKLOADS[name].is_settled for name in options.workloads):
        raise SystemExit("settlements are measured only on Headcount")
    with psql() as run:
        np.savetxt("readings.csv", np.column_stack(columns(month(options.readings))), fmt="%d", delimiter=",")
        variables = f"\\set tenants {TENANTS}\n\\set users {USERS}\n\\set models {MODELS}\n"
        run(variables + (PEERS / "spend-schema.sql").read_text())
        with synchronous_standby(run) if options.replicated else contextlib.nullcontext():
            return {name: measure_postgres(run, WORKLOADS[name], options.seconds) for name in options.workloads}


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs in an empty directory.")
    parser.add_argument("contender", choices=[*CLUSTERS, "postgres"])
    parser.add_argument("--program", default="headcount")
    parser.add_argument("--replicated", action="store_true", help="a cluster, or PostgreSQL with a synchronous standby")
    parser.add_argument("--secrets", type=Path, help="a directory with cluster-secret, and amqp-url of an empty broker")
    compared = [name for name, workload in WORKLOADS.items() if not (workload.is_settled or workload.is_reserved)]
    parser.add_argument("--workloads", nargs="*", choices=WORKLOADS, default=compared)
    parser.add_argument("--readings", type=int, default=500_000, help="that are stored before the first spend")
    parser.add_argument("--seconds", type=int, default=3, help="of each workload")
    options = parser.parse_args()
    if options.contender == "postgres":
        measure = postgres
    elif options.replicated and options.secrets:
        measure = headcount_cluster
    elif options.contender == "headcount" and not options.replicated and not options.secrets:
        measure = single_node
    else:
        parser.error("a cluster needs both --replicated and --secrets")
    print(json.dumps(measure(options)))


if __name__ == "__main__":
    main()
