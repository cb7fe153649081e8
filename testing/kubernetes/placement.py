"""Checks where the scheduler puts the cluster's pods, on one to three hosts.

Invariant: no pod runs here. Each is declared ready once it has a host, so an update takes seconds.
"""

from __future__ import annotations

import json
import subprocess
import urllib.error
from collections import Counter

from kubelet import Kubelet
from servers import ControlPlane, shell, wait_for

WORKLOADS = "statefulset/counter deployment/coordinator"
# So long ago that minReadySeconds has passed.
READY = {"type": "Ready", "status": "True", "lastTransitionTime": "2000-01-01T00:00:00Z"}
CORDON = "node.kubernetes.io/unschedulable:NoSchedule"


def assert_spread(api: ControlPlane, counters: list[int], coordinators: list[int]) -> None:
    """Compares the numbers of pods on each host that has any, largest first."""
    pods = [pod for pod in api.items("pods") if "deletionTimestamp" not in pod["metadata"]]
    for component, expected in [("counter", counters), ("api", coordinators)]:
        own = [pod for pod in pods if pod["metadata"]["labels"].get("app.kubernetes.io/component") == component]
        hosts = Counter(pod["spec"].get("nodeName") for pod in own)
        assert None not in hosts and sorted(hosts.values(), reverse=True) == expected, f"{component}: {hosts}"


def imitate_kubelets(kubelet: Kubelet) -> int:
    """Returns the number of pods that had to be started or removed, or that have no host."""
    api = kubelet.api
    kubelet.provision_volumes()
    unsettled = 0
    for pod in api.items("pods"):
        path = f"pods/{pod['metadata']['name']}"
        is_deleted = "deletionTimestamp" in pod["metadata"]
        unsettled += is_deleted or pod["status"]["phase"] == "Pending"
        try:
            if is_deleted:
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
                api.namespaced("DELETE", path, options)
            elif "nodeName" in pod["spec"] and pod["status"]["phase"] == "Pending":
                api.namespaced("PATCH", f"{path}/status", {"status": {"phase": "Running", "conditions": [READY]}})
        except urllib.error.HTTPError as error:
            if error.code not in (404, 409):
                raise
    return unsettled


def is_rolled_out() -> bool:
    workloads = json.loads(subprocess.check_output(["kubectl", "get", *WORKLOADS.split(), "--output=json"]))
    return all(
        workload["status"].get("observedGeneration") == workload["metadata"]["generation"]
        and workload["status"].get(field) == workload["spec"]["replicas"]
        for workload in workloads["items"]
        for field in ["replicas", "updatedReplicas", "availableReplicas"]
    )


def check_placement(kubelet: Kubelet) -> None:
    """Leaves nothing behind but two hosts, the namespace and the unused volumes of the counters."""
    api = kubelet.api

    def expect(what: str, script: str, counters: list[int], coordinators: list[int]) -> None:
        print(f"--- {what}", flush=True)
        shell(script)
        wait_for(what, lambda: imitate_kubelets(kubelet) == 0 and is_rolled_out())
        assert_spread(api, counters, coordinators)

    def uninstall() -> None:
        shell("kubectl delete -k cluster --wait=false")
        wait_for("the end of the pods", lambda: imitate_kubelets(kubelet) == 0 and not api.items("pods"))

    update = f"kubectl rollout restart {WORKLOADS}"
    shell("kubectl apply -f namespace.yaml; kubectl config set-context --current --namespace headcount")
    kubelet.add_host("large")
    expect("a start on one host", "kubectl apply -k cluster", [3], [2])
    expect("an update on one host", update, [3], [2])
    kubelet.add_host("small-1")
    expect("an update after a second host has joined", update, [2, 1], [1, 1])
    expect("an update on two hosts", update, [2, 1], [1, 1])
    uninstall()

    kubelet.add_host("small-2")
    expect("a start on three hosts", "kubectl apply -k cluster", [1, 1, 1], [1, 1])
    drain = f"""kubectl taint node small-2 {CORDON}
        kubectl delete pods --field-selector spec.nodeName=small-2 --wait=false"""
    expect("a drain of one of three hosts", drain, [2, 1], [1, 1])
    expect("an update on three hosts", f"kubectl taint node small-2 {CORDON}-; {update}", [1, 1, 1], [1, 1])
    uninstall()
    api.request("DELETE", "nodes/small-2")
