"""Measures from outside how much work of a node another tenant must wait for, as the CPU time of one thread.

Invariant: no figure is wall time. The node and this process share one core, so other load slows both alike, and a
thread that delays nobody gets only a few time slices while a probe is outstanding. Linux only.
"""

from __future__ import annotations

import itertools
import json
import math
import os
import select
import socket
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from stalls_tenants import BUCKETS_MAX, Request, Tenant, encode, reading, request, requests, routes_without_requests

# The interval of probes, and so the most by which a stall is underestimated.
TICK_SECONDS = 0.005
PROBING_TENANT = "other"
COMMIT_THREAD = "counter"


@dataclass
class Stall:
    """The most CPU time that one thread used while one probe was outstanding."""

    # For a health check, which needs only the worker.
    worker_seconds: float = 0
    # For a count or a post, which also need the store's locks and the commit thread.
    commit_seconds: float = 0
    # The thread of the longer one.
    thread: str = ""
    # The node was killed before it answered, so the times are lower bounds.
    is_abandoned: bool = False
    # The request got 503.
    is_refused: bool = False

    @property
    def seconds(self) -> float:
        return max(self.worker_seconds, self.commit_seconds)

    def include(self, other: Stall) -> None:
        if other.seconds > self.seconds:
            self.thread = other.thread
        self.worker_seconds = max(self.worker_seconds, other.worker_seconds)
        self.commit_seconds = max(self.commit_seconds, other.commit_seconds)
        self.is_abandoned |= other.is_abandoned
        self.is_refused |= other.is_refused


class Exchange:
    """One request on a connection of its own, which never blocks."""

    def __init__(self, address: Path, key: str, sent: Request) -> None:
        head = (
            f"{sent.route.split()[0]} {sent.target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n"
            f"Authorization: Bearer {key}\r\nContent-Type: application/json\r\nContent-Length: {len(sent.body)}\r\n\r\n"
        )
        self.unsent, self.received, self.is_done = memoryview(head.encode() + sent.body), bytearray(), False
        # The CPU seconds of each thread since the request was sent.
        self.waited_for: Counter[tuple[int, str]] = Counter()
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.setblocking(False)
        self.socket.connect(str(address))
        self.advance()

    def advance(self) -> None:
        try:
            while self.unsent:
                self.unsent = self.unsent[self.socket.send(self.unsent) :]
            while part := self.socket.recv(1 << 20):
                self.received += part
        except BlockingIOError:
            return
        except ConnectionError:
            pass
        self.is_done = True
        self.socket.close()

    @property
    def status(self) -> int:
        return int(self.received[9:12] or 0)

    @property
    def body(self) -> bytes:
        return bytes(self.received.partition(b"\r\n\r\n")[2])


def wait_for_any(exchanges: list[Exchange], seconds: float) -> None:
    readers = [it.socket for it in exchanges if not it.unsent]
    select.select(readers, [it.socket for it in exchanges if it.unsent], [], max(seconds, 0))


class Clocks:
    """The CPU clocks of a process's threads."""

    def __init__(self, pid: int) -> None:
        self.tasks = f"/proc/{pid}/task"
        self.threads: dict[int, tuple[str, int]] = {}

    def read(self, thread: int, file: str) -> str:
        descriptor = os.open(f"{self.tasks}/{thread}/{file}", os.O_RDONLY)
        try:
            return os.read(descriptor, 1024).decode()
        finally:
            os.close(descriptor)

    def advance(self) -> dict[tuple[int, str], float]:
        """Returns the seconds that each thread, by id and name, has run since the previous call."""
        used = {}
        for thread in map(int, os.listdir(self.tasks)):
            # The thread may have ended.
            with suppress(FileNotFoundError, ProcessLookupError):
                name, before_ns = self.threads.get(thread, ("", 0))
                now_ns = int(self.read(thread, "schedstat").split()[0])
                if now_ns > before_ns:
                    name = name or self.read(thread, "comm").strip()
                    self.threads[thread] = name, now_ns
                    used[thread, name] = (now_ns - before_ns) / 1e9
        return used

    def commit_waits_for_disk(self) -> bool:
        threads = (thread for thread, (name, _) in self.threads.items() if name == COMMIT_THREAD)
        return any(self.read(thread, "stat").rpartition(") ")[2].startswith("D") for thread in threads)


class Node:
    """A single node with one worker. With no worker to spare, every commit runs on the commit thread."""

    def __init__(self, program: str, directory: Path) -> None:
        self.program, self.directory, self.address = program, directory, directory / "socket"
        self.ids = itertools.count()
        self.key = self.add_key("measured", "--scope=admin")
        self.probe_key = self.add_key("probes", "--scope=read", "--scope=write", f"--tenant={PROBING_TENANT}")

    def add_key(self, *options: str) -> str:
        command = [self.program, "key", "add", *options, f"--keys-file={self.directory}/keys"]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    def start(self) -> None:
        self.address.unlink(missing_ok=True)
        command = [self.program, "serve", f"--listen=unix:{self.address}", "--log=error"]
        command += [f"--data-dir={self.directory}/data", f"--keys-file={self.directory}/keys"]
        self.process = subprocess.Popen(command, env={"TOKIO_WORKER_THREADS": "1"}, stdout=subprocess.DEVNULL)
        self.clocks = Clocks(self.process.pid)
        while self.process.poll() is None:
            with suppress(FileNotFoundError, ConnectionRefusedError):
                if self.ask(request("GET /readyz")).status == 200:
                    return
            time.sleep(TICK_SECONDS)
        raise RuntimeError(f"the node ended with {self.process.returncode}")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def ask(self, sent: Request) -> Exchange:
        exchange = Exchange(self.address, self.key, sent)
        while not exchange.is_done:
            wait_for_any([exchange], 1)
            exchange.advance()
        return exchange

    def probes(self) -> dict[str, Request]:
        # No expiry reaches this reading.
        posted = reading(next(self.ids), 2 * BUCKETS_MAX, PROBING_TENANT, values={"probe": 1})
        return {
            "health": request("GET /healthz"),
            "count": request("GET /items/{tenant}/count", tenant=PROBING_TENANT),
            "post": request("POST /readings", "", encode(posted)),
        }

    def measure(self, sent: Request, stall_seconds_max: float, cpu_seconds_max: float) -> Stall:
        """Sends a request, and probes until it is answered. `GET /purge` is repeated until the purge has ended.

        The node is killed and started again when a stall, or the CPU time of all its threads, exceeds its maximum.
        """
        self.clocks.advance()
        stall, cpu_seconds, next_tick = Stall(), 0.0, time.monotonic() + TICK_SECONDS
        measured = Exchange(self.address, self.key, sent)
        probes: dict[str, Exchange] = {}
        while outstanding := [it for it in (measured, *probes.values()) if not it.is_done]:
            wait_for_any(outstanding, next_tick - time.monotonic())
            used = self.clocks.advance()
            cpu_seconds += sum(used.values())
            self.charge(probes, used, stall)
            for exchange in outstanding:
                exchange.advance()
            if stall.seconds > stall_seconds_max or cpu_seconds > cpu_seconds_max:
                self.kill()
                for exchange in outstanding:
                    exchange.socket.close()
                self.start()
                stall.is_abandoned = True
                return stall
            for kind in [kind for kind, it in probes.items() if it.is_done]:
                check(f"the {kind} probe", probes.pop(kind))
            if sent.route == "GET /purge" and measured.is_done and b'"running":true' in measured.body:
                time.sleep(TICK_SECONDS / 5)
                measured = Exchange(self.address, self.key, sent)
            if time.monotonic() >= next_tick:
                next_tick = time.monotonic() + TICK_SECONDS
                due = {} if measured.is_done else self.probes()
                probes |= {kind: Exchange(self.address, self.probe_key, due[kind]) for kind in due.keys() - probes}
        if not (sent.may_be_too_large and measured.status == 400):
            check(sent.name, measured)
        stall.is_refused = measured.status == 503
        return stall

    def charge(self, probes: dict[str, Exchange], used: dict[tuple[int, str], float], stall: Stall) -> None:
        """Adds the CPU time of the last interval to the probes that were outstanding in it."""
        # While the commit waits for the disk, no other thread is what delays a post or a count.
        of_commit = {thread: seconds for thread, seconds in used.items() if thread[1] == COMMIT_THREAD}
        for_store = of_commit if probes and self.clocks.commit_waits_for_disk() else used
        for kind, probe in probes.items():
            probe.waited_for.update(used if kind == "health" else for_store)
            for (_, thread), seconds in probe.waited_for.most_common(1):
                stall.include(Stall(seconds, 0, thread) if kind == "health" else Stall(0, seconds, thread))


def check(what: str, exchange: Exchange) -> None:
    """A 503 is tolerated, because the service's timeouts are wall time."""
    if exchange.status not in (200, 503):
        raise RuntimeError(f"{what} got {exchange.status}: {exchange.body[:500]!r}")


@contextmanager
def started(program: str) -> Iterator[Node]:
    """A new node, on the same core as this process."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(cores)})
    try:
        with tempfile.TemporaryDirectory() as directory:
            node = Node(program, Path(directory))
            node.start()
            try:
                yield node
            finally:
                node.kill()
    finally:
        os.sched_setaffinity(0, cores)


def measure_tenant(
    program: str, tenant: Tenant, stall_seconds_max: Callable[[str], float], cpu_seconds_max: float = math.inf
) -> dict[str, Stall]:
    """Sends all requests of a tenant to a new node. Returns the longest stall for each name of a request."""
    stalls: dict[str, Stall] = {}
    with started(program) as node:
        for sent in requests(tenant):
            stall = node.measure(sent, stall_seconds_max(sent.name), cpu_seconds_max)
            stalls.setdefault(sent.name, Stall()).include(stall)
    return stalls


def check_routes(program: str) -> None:
    with started(program) as node:
        missing = routes_without_requests(json.loads(node.ask(request("GET /openapi.json")).body))
    if missing:
        raise RuntimeError(f"no tenant calls {', '.join(sorted(missing))}; add a request to stalls_tenants.py")
