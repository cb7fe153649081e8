"""Follows docs/operating/kubernetes.md: `follow_manual.py single|cluster PROGRAM DIRECTORY`. Logs stay in DIRECTORY.

Invariant: the commands come from the page. The stage `kubernetes` runs this as root, as the first process of its own
namespaces, so it reaches no other cluster and leaves no process or mount behind.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import threading
import time
import traceback
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Callable

from kubelet import Image, Kubelet, Pod
from placement import assert_spread, check_placement
from servers import TIMEOUT_S, ControlPlane, shell, start_broker, wait_for

ROOT = Path(__file__).resolve().parents[2]


def blocks(heading: str) -> list[str]:
    section = (ROOT / "docs/operating/kubernetes.md").read_text().split(f"# {heading}\n")[1].split("\n#")[0]
    return re.findall(r"```sh\n(.*?)```", section, re.DOTALL)


def follow(heading: str) -> None:
    print(f"--- {heading}", flush=True)
    shell(blocks(heading)[0])


def assert_refused(status: int, reason: str, request: Callable[..., object], *arguments: object) -> None:
    try:
        request(*arguments)
    except urllib.error.HTTPError as error:
        body = error.read().decode()
        assert error.code == status and reason in body, f"{error.code}: {body}"
    else:
        raise AssertionError(f"not refused: {arguments}")


class Scenario:
    def __init__(self, kind: str, kubelet: Kubelet) -> None:
        self.kind, self.kubelet, self.api = kind, kubelet, kubelet.api
        self.is_cluster = kind == "cluster"
        self.items = 0

    def pods(self, service: str) -> list[Pod]:
        return self.kubelet.endpoints(self.api.namespaced("GET", f"services/{service}"))

    def request(self, path: str, body: object = None, key: str | None = "operator") -> Any:
        """Sends a request to one of the pods behind the clients' Service."""
        service = self.api.namespaced("GET", "services/headcount")
        pods = self.kubelet.endpoints(service)
        if not pods:
            raise ConnectionRefusedError("the Service has no ready pod")
        url = pods[self.items % len(pods)].url(service["spec"]["ports"][0]["targetPort"]) + path
        headers = {"Content-Type": "application/json"}
        if key:
            headers["Authorization"] = f"Bearer {Path(f'{key}.key').read_text().strip()}"
        data = None if body is None else json.dumps(body).encode()
        with urllib.request.urlopen(urllib.request.Request(url, data, headers), timeout=60) as response:
            return json.load(response)

    def post_and_count(self) -> None:
        self.request("/items", {"tenant": "acme", "id": os.urandom(8).hex()})
        self.items += 1
        answer = self.request("/items/acme/count?consistency=strong&timeout_ms=20000")
        assert (answer["count"], answer["exact"]) == (self.items, True), f"expected {self.items}: {answer}"

    def edit(self, old: str, new: str) -> None:
        path = Path(self.kind, "kustomization.yaml")
        assert old in path.read_text()
        path.write_text(path.read_text().replace(old, new))

    def wait_until_ready(self) -> None:
        expected = [True] * (5 if self.is_cluster else 1)
        wait_for("ready pods", lambda: [pod.is_ready for pod in list(self.kubelet.pods.values())] == expected)
        if self.is_cluster:
            assert_spread(self.api, counters=[2, 1], coordinators=[1, 1])

    def wait_for_exact_reads(self) -> None:
        """A coordinator's pod is ready once it takes posts. Its startup read may succeed only at the next attempt."""

        def are_ready() -> bool:
            for pod in self.pods("headcount"):
                urllib.request.urlopen(pod.url("metrics") + "/readyz", timeout=60).close()
            return True

        wait_for("the coordinators' startup reads", are_ready)

    def install(self) -> None:
        follow("Install")
        shell(f"kubectl apply -k {self.kind} --dry-run=server --warnings-as-errors")
        follow("A cluster" if self.is_cluster else "A single node")
        self.wait_until_ready()
        self.wait_for_exact_reads()
        self.post_and_count()
        assert_refused(401, "", self.request, "/items/acme/count", None, None)
        container = {"name": "bad", "image": "headcount", "securityContext": {"privileged": True}}
        bad_pod = {"metadata": {"name": "bad"}, "spec": {"containers": [container]}}
        assert_refused(403, "restricted:latest", self.api.namespaced, "POST", "pods?dryRun=All", bad_pod)

    def add_key(self) -> None:
        follow("Change the API keys")
        wait_for("the new key", lambda: self.request("/items", {"tenant": "acme", "id": "1"}, "importer"))
        self.items += 1

    def drain(self) -> None:
        def evict(pod: Pod) -> Any:
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
            return self.api.namespaced("POST", f"pods/{pod.name}/eviction", eviction)

        for service in ["counters", "headcount"]:
            pods = self.pods(service)
            shell("kubectl wait pdb --all --for jsonpath={.status.disruptionsAllowed}=1 --timeout 2m")
            evict(pods[0])
            assert_refused(429, "disruption budget", evict, pods[1])
            pods[0].process.wait(TIMEOUT_S)
            self.post_and_count()
            self.wait_until_ready()

    def lose_volume(self) -> None:
        shell("kubectl delete pvc/data-counter-1 pod/counter-1")
        self.wait_until_ready()
        self.post_and_count()
        self.wait_for_counters(state="complete", items=self.items)

    def upgrade(self) -> None:
        old_pods = set(self.kubelet.pods)
        self.edit("newTag: local", "newTag: next")
        if self.is_cluster:
            with ThreadPoolExecutor() as pool:
                rollout = pool.submit(follow, "Upgrade")
                while not rollout.done():
                    self.post_and_count()
                    time.sleep(0.2)
                rollout.result()
        else:
            follow("A single node")
        wait_for("the end of the old pods", lambda: old_pods.isdisjoint(list(self.kubelet.pods)))
        self.wait_until_ready()
        self.post_and_count()

    def wait_for_counters(self, **expected: object) -> None:
        def matches() -> list[bool]:
            return [expected.items() <= counter.items() for counter in self.request("/counters")["counters"]]

        wait_for(f"three counters with {expected}", lambda: matches() == [True] * 3)

    def accept_loss(self) -> None:
        self.wait_for_counters(state="incomplete", items=self.items, queue_messages=0)
        words = blocks("Restore a cluster")[1].split(" -- ")[1].split()
        subprocess.run(self.pods("headcount")[0].command([*words, "--yes"]), check=True, timeout=TIMEOUT_S)

    def manage_backups(self, *headings: str) -> list[str]:
        """Follows sections that use the job `backup-shell`, and returns the directories left on the volume."""
        start, stop = blocks("Manage the backup volume") + blocks("Stop the shell")
        shell(start)
        [pod] = [pod for pod in list(self.kubelet.pods.values()) if pod.labels.get("job-name") == "backup-shell"]
        enter = shlex.join(pod.command([]))
        for heading in headings:
            print(f"--- {heading}", flush=True)
            script = blocks(heading)[0].replace("kubectl exec -i job/backup-shell --", enter)
            shell(script.replace("kubectl exec job/backup-shell --", f"</dev/null {enter}"))
        shell(stop)
        self.wait_until_ready()
        return sorted(path.name for path in pod.sources["backups"].iterdir() if path.name != "lost+found")

    def back_up_and_restore(self) -> None:
        follow("Back up")
        assert self.manage_backups("Copy a backup off the volume", "Remove an old backup") == []
        # So the restore below reads the copy.
        assert self.manage_backups("Put a copy back") == ["1"]
        backed_up = self.items
        self.post_and_count()
        if self.is_cluster:
            # An item that still waited in a queue would survive the restore.
            self.wait_for_counters(items=self.items, queue_messages=0)
        follow("Restore a cluster" if self.is_cluster else "Restore a single node")
        self.items = backed_up
        self.edit("BACKUP_DIR=/backups/1", "BACKUP_DIR=/backups/2")
        shell(f"kubectl apply -k {self.kind}; kubectl wait cronjob/backup --for jsonpath={{.spec.suspend}}=false")
        if self.is_cluster:
            self.accept_loss()
        self.wait_until_ready()
        self.wait_for_exact_reads()
        self.post_and_count()
        if self.is_cluster:
            self.wait_for_counters(state="complete", items=self.items)
        follow("Back up")
        assert self.manage_backups("Remove an old backup") == ["2"]

    def run(self) -> None:
        self.install()
        self.add_key()
        if self.is_cluster:
            self.drain()
            self.lose_volume()
        self.upgrade()
        self.back_up_and_restore()


def exit_on_failure(task: Callable[[], None], directory: Path) -> None:
    """Ends the whole test at once, whichever thread fails."""
    try:
        task()
    except Exception:
        subprocess.run(["kubectl", "get", "events,pods,pvc", "--request-timeout=10s"], check=False)
        print(f"{traceback.format_exc()}The logs are in {directory}.", flush=True)
        os._exit(1)


def main() -> None:
    assert os.getpid() == 1, "run `cargo xtask test --only kubernetes`"
    kind, program, directory = sys.argv[1], Path(sys.argv[2]).resolve(), Path(sys.argv[3]).resolve()
    os.umask(0o022)
    os.environ.update(PATH=f"{program.parent}:{os.environ['PATH']}", no_proxy="*", NO_PROXY="*")
    shell("ip link set lo up")
    secrets = shutil.ignore_patterns("amqp-url", "cluster-secret", "keys*", "*.key", "backup.tar", "backup-copy")
    os.chdir(shutil.copytree(ROOT / "deploy/kubernetes", directory / "manifests", ignore=secrets))
    if kind == "cluster":
        Path("amqp-url").write_text(start_broker(directory) + "\n")
    image = Image(directory / "image", program, (ROOT / "Dockerfile").read_text())
    kubelet = Kubelet(ControlPlane(directory), image, directory)
    if kind == "cluster":
        # The scenario then runs on the two hosts that this leaves.
        exit_on_failure(lambda: check_placement(kubelet), directory)
    else:
        kubelet.add_host("large")
    threading.Thread(target=exit_on_failure, args=(kubelet.run, directory), daemon=True).start()
    exit_on_failure(Scenario(kind, kubelet).run, directory)
    print(f"{kind}: passed")


if __name__ == "__main__":
    main()
