"""The servers of the benchmarks with replicas: the nodes of a cluster, and standbys of PostgreSQL.

Invariant: every process ends with its context, senders before receivers.
"""

import contextlib
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from meters import postgres_programs, postgres_session, postgres_user
from usage import Headcount, expect

COUNTERS = "c1", "c2", "c3"
WAIT_TIMEOUT_SECONDS = 120
POLL_SECONDS = 0.1
# Idle counters still answer polls and announcements. A compaction takes about 100 ticks a second.
IDLE_TICKS_PER_SECOND = 15


def wait_until(what: str, is_true: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_TIMEOUT_SECONDS
    while not is_true():
        if time.monotonic() > deadline:
            raise SystemExit(f"waited {WAIT_TIMEOUT_SECONDS} s in vain until {what}")
        time.sleep(POLL_SECONDS)


def url(port: int) -> str:
    return f"http://127.0.0.1:{port}"


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


class Node:
    """A node of a cluster, which can start again with the same name and port."""

    def __init__(self, command: list[str], port: int) -> None:
        self.command, self.port = command, port
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen(self.command, stdout=subprocess.DEVNULL)
        self.service = Headcount(self.port, self.process.pid)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()


@dataclass(frozen=True)
class Cluster:
    counters: list[Node]
    coordinators: list[Headcount]

    def is_idle(self) -> bool:
        before = sum(counter.service.ticks() for counter in self.counters)
        time.sleep(1)
        return sum(counter.service.ticks() for counter in self.counters) - before <= IDLE_TICKS_PER_SECOND


@contextlib.contextmanager
def cluster(program: str, secrets: Path, partitions: int, coordinators: int) -> Iterator[Cluster]:
    """Needs an empty broker, and API keys in `data/KEYS`. Every counter holds every partition."""
    shared = [f"--amqp-url-file={secrets / 'amqp-url'}", f"--cluster-secret-file={secrets / 'cluster-secret'}"]
    shared += ["--log=warn", f"--counters={','.join(COUNTERS)}"]
    if partitions > 1:
        shared += [f"--partitions={partitions}", f"--replicas={len(COUNTERS)}"]
    roles = [["counter", f"--name={name}", f"--data-dir={name}"] for name in COUNTERS]
    roles += coordinators * [["coordinator", "--keys-file=data/KEYS"]]
    with contextlib.ExitStack() as stack:
        nodes: list[Node] = []
        for role, port in zip(roles, free_ports(len(roles)), strict=True):
            command = [program, *role, *shared, f"--listen=127.0.0.1:{port}", f"--advertise-url={url(port)}"]
            nodes.append(Node(command, port))
            stack.callback(nodes[-1].stop)

        def is_ready(node: Node) -> bool:
            for other in nodes:
                expect(f"the status of {other.command}", other.process.poll(), None)
            health = [program, "health", "--ready", "--url", url(node.port)]
            return subprocess.run(health, capture_output=True, check=False).returncode == 0

        wait_until("all nodes are ready", lambda: all(map(is_ready, nodes)))
        yield Cluster(nodes[: len(COUNTERS)], [node.service for node in nodes[len(COUNTERS) :]])


def new_standby(name: str, more_settings: str = "") -> contextlib.AbstractContextManager[Callable[[str], str]]:
    """Copies the primary at full speed into the directory `name`. The primary knows the standby by that name."""
    directory = Path.cwd() / name
    copy = [str(postgres_programs() / "pg_basebackup"), f"--host={Path.cwd()}", "--username=postgres"]
    copy += [f"--pgdata={directory / 'data'}", "--checkpoint=fast", "--write-recovery-conf"]
    subprocess.run(copy, user=postgres_user(), check=True)
    return postgres_session(directory, f"cluster_name={name} {more_settings}")


@contextlib.contextmanager
def synchronous_standby(primary: Callable[[str], str]) -> Iterator[None]:
    """Commits wait until the standby has synced them. At the end, the standby must have the primary's readings."""
    with new_standby("standby") as standby:
        primary("alter system set synchronous_standby_names = '*'")
        primary("select pg_reload_conf()")
        state = "select sync_state from pg_stat_replication"
        wait_until("the standby is synchronous", lambda: primary(state).strip() == "sync")
        yield
        tokens = "select sum(input_tokens) from readings"
        wait_until("the standby has all readings", lambda: int(standby(tokens)) == int(primary(tokens)))
