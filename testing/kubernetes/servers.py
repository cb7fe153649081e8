"""The control plane of Kubernetes, and RabbitMQ.

Invariant: all listen on loopback. The test has its own network and process namespaces, so the usual ports are free,
and the servers end with it.
"""

from __future__ import annotations

import json
import os
import secrets
import ssl
import subprocess
import time
import urllib.request
from pathlib import Path
from typing import Any, Callable

TIMEOUT_S = 240
API_URL = "https://127.0.0.1:6443"
# Without the controller of CronJobs, so that the time of day does not matter.
CONTROLLERS = (
    "deployment,replicaset,statefulset,job,disruption,serviceaccount,garbagecollector,"
    "persistentvolume-binder,pvc-protection"
)


def wait_for(what: str, condition: Callable[[], object]) -> None:
    """Polls until `condition` is true. A failed request counts as false."""
    deadline = time.monotonic() + TIMEOUT_S
    last_error = None
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except OSError as error:
            last_error = error
        time.sleep(0.3)
    raise AssertionError(f"timed out waiting for {what}; last error: {last_error}")


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True, timeout=TIMEOUT_S)


def spawn(directory: Path, command: str, **variables: str) -> None:
    words = command.split()
    with (directory / f"{Path(words[0]).name}.log").open("w") as log:
        subprocess.Popen(words, cwd=directory, env={**os.environ, **variables}, stdout=log, stderr=log)


def start_broker(directory: Path) -> str:
    """Returns the URL without waiting, because the nodes must wait for their broker anyway."""
    (directory / "plugins").write_text("[].\n")
    spawn(
        directory,
        "/usr/lib/rabbitmq/bin/rabbitmq-server",
        HOME=str(directory),
        ERL_EPMD_ADDRESS="127.0.0.1",
        RABBITMQ_NODENAME="test@localhost",
        RABBITMQ_NODE_IP_ADDRESS="127.0.0.1",
        RABBITMQ_NODE_PORT="5672",
        RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="+sbwt none +sbwtdcpu none +sbwtdio none "
        "-kernel inet_dist_use_interface {127,0,0,1}",
        RABBITMQ_CONF_ENV_FILE=str(directory / "env.conf"),
        RABBITMQ_CONFIG_FILE=str(directory / "rabbitmq.conf"),
        RABBITMQ_ENABLED_PLUGINS_FILE=str(directory / "plugins"),
        RABBITMQ_MNESIA_BASE=str(directory / "broker"),
        RABBITMQ_LOG_BASE=str(directory),
    )
    return "amqp://guest:guest@127.0.0.1:5672/%2f"


class ControlPlane:
    """Starts etcd, the API server, the controller manager and the scheduler, and points kubectl at them."""

    def __init__(self, directory: Path) -> None:
        self.token = secrets.token_hex()
        (directory / "tokens").write_text(f"{self.token},test,test,system:masters\n")
        os.environ.update(KUBECONFIG=str(directory / "kubeconfig"), KUBECACHEDIR=str(directory / "cache"))
        shell(f"""cd '{directory}'
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test \
                -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem
            kubectl config set-cluster test --server {API_URL} --certificate-authority cert.pem
            kubectl config set-credentials test --token {self.token}
            kubectl config set-context test --cluster test --user test
            kubectl config use-context test""")
        self.tls = ssl.create_default_context(cafile=directory / "cert.pem")
        etcd = "http://127.0.0.1:2379"
        spawn(
            directory,
            f"etcd --listen-client-urls {etcd} --advertise-client-urls {etcd} --listen-peer-urls http://127.0.0.1:2380",
        )
        spawn(
            directory,
            f"""kube-apiserver --etcd-servers {etcd} --bind-address 127.0.0.1 --advertise-address 127.0.0.1
            --endpoint-reconciler-type none --service-cluster-ip-range 10.0.0.0/24 --token-auth-file tokens
            --tls-cert-file cert.pem --tls-private-key-file key.pem --service-account-issuer {API_URL}
            --service-account-key-file cert.pem --service-account-signing-key-file key.pem
            --allow-privileged --disable-admission-plugins TaintNodesByCondition""",
        )
        wait_for("the API server", lambda: self.request("GET", "namespaces/default"))
        common = "--kubeconfig kubeconfig --secure-port 0 --leader-elect=false"
        spawn(directory, f"kube-controller-manager {common} --controllers {CONTROLLERS} --pvclaimbinder-sync-period 1s")
        spawn(directory, f"kube-scheduler {common}")

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Calls the core API. A PATCH merges."""
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{API_URL}/api/v1/{path}", data, headers, method=method)
        with urllib.request.urlopen(request, timeout=60, context=self.tls) as response:
            return json.load(response)

    def namespaced(self, method: str, path: str, body: object = None) -> Any:
        return self.request(method, f"namespaces/headcount/{path}", body)

    def items(self, resource: str) -> Any:
        return self.namespaced("GET", resource)["items"]
