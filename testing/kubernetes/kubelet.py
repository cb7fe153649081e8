"""A stand-in for the kubelets, a volume provisioner and cluster DNS. It runs scheduled pods as processes.

Invariant: a process gets only what its pod and the Dockerfile specify, except that it listens on its own loopback
address. Nothing is restarted: a process that fails, or outlives its grace period, fails the test.
"""

from __future__ import annotations

import base64
import ipaddress
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from servers import ControlPlane

# Taken from this machine. Debian's slim image has them too, because their packages are essential.
BASE_TOOLS = ["du", "flock", "mkdir", "rm", "sh", "sleep", "tar"]


class Image:
    """A root directory with the program and a few tools, and the settings of the Dockerfile's last stage."""

    def __init__(self, root: Path, program: Path, dockerfile: str) -> None:
        stage = dockerfile.rsplit("\nFROM ", 1)[1].replace("\\\n", "")
        instructions = dict(re.findall(r"^([A-Z]+) (.*)", stage, re.MULTILINE))
        self.root = root
        self.user = instructions["USER"]
        self.entrypoint = re.findall(r'"(.*?)"', instructions["ENTRYPOINT"])
        self.variables = dict(pair.split("=") for pair in instructions["ENV"].split())
        self.install(str(program), "/usr/local/bin/headcount")
        for tool in BASE_TOOLS:
            self.install(shutil.which(tool) or tool, f"/usr/bin/{tool}")
        # The shell opens this file as the input of a background command.
        (self.directory("/dev") / "null").touch()

    def install(self, program: str, path: str) -> None:
        """Copies a program to `path` in the image, with its shared libraries."""
        libraries = re.findall(r"/\S+", subprocess.check_output(["ldd", program], text=True))
        for source, target in [(program, path), *zip(libraries, libraries)]:
            shutil.copy(source, self.directory(os.path.dirname(target)) / os.path.basename(target))

    def directory(self, path: str) -> Path:
        directory = self.root / path.lstrip("/")
        directory.mkdir(parents=True, exist_ok=True)
        return directory


class Pod:
    """The process of a pod with one container."""

    def __init__(self, kubelet: Kubelet, manifest: Any, address: str) -> None:
        self.api, self.image, self.volumes = kubelet.api, kubelet.image, kubelet.volumes
        self.name: str = manifest["metadata"]["name"]
        self.labels = manifest["metadata"]["labels"]
        self.spec = manifest["spec"]
        [self.container] = self.spec["containers"]
        self.address = address
        self.group = self.spec["securityContext"].get("fsGroup", 0)
        self.directory = kubelet.directory / f"{self.name}-{address}"
        self.projected: dict[str, dict[str, bytes]] = {}
        self.reported = ("Pending", False)
        self.is_ready = False
        self.deadline: float | None = None
        self.variables = self.environment()
        self.sources = {volume["name"]: self.prepare(volume) for volume in self.spec["volumes"]}
        self.project_secrets()
        words = self.container.get("command", self.image.entrypoint) + self.container["args"]
        with (self.directory / "log").open("w") as log:
            command = self.command([expand(word, self.variables) for word in words])
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def environment(self) -> dict[str, str]:
        variables: dict[str, str] = {}
        for source in self.container.get("envFrom", []):
            variables.update(self.api.namespaced("GET", f"configmaps/{source['configMapRef']['name']}")["data"])
        fields = {"metadata.name": self.name, "status.podIP": self.address}
        for variable in self.container.get("env", []):
            if "value" in variable:
                variables[variable["name"]] = expand(variable["value"], variables)
            else:
                variables[variable["name"]] = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        return variables

    def prepare(self, volume: Any) -> Path:
        """Returns the volume's directory, which belongs to root and to `fsGroup`."""
        if "persistentVolumeClaim" in volume:
            claim = self.api.namespaced("GET", f"persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
            path: Path = self.volumes / claim["spec"]["volumeName"]
        else:
            assert "emptyDir" in volume or "projected" in volume, f"unsupported volume: {volume}"
            path = self.directory / volume["name"]
            path.mkdir(parents=True)
        # Recursively at every start, as storage drivers do that ignore fsGroupChangePolicy.
        for entry in [path, *path.rglob("*")]:
            os.chown(entry, -1, self.group)
            entry.chmod(entry.stat().st_mode | (0o2770 if entry.is_dir() else 0o660))
        return path

    def project_secrets(self) -> None:
        """Updates the files as a kubelet does: each is a link through `..data`, which is replaced atomically."""
        for volume in (volume for volume in self.spec["volumes"] if "projected" in volume):
            files = {}
            for source in volume["projected"]["sources"]:
                data = self.api.namespaced("GET", f"secrets/{source['secret']['name']}")["data"]
                files.update({item["path"]: base64.b64decode(data[item["key"]]) for item in source["secret"]["items"]})
            if self.projected.get(volume["name"]) == files:
                continue
            self.projected[volume["name"]] = files
            path = self.sources[volume["name"]]
            version = Path(tempfile.mkdtemp(prefix="..", dir=path))
            version.chmod(0o2755)
            for name, content in files.items():
                (version / name).write_bytes(content)
                (version / name).chmod(volume["projected"]["defaultMode"] | (0o440 if self.group else 0))
                if not (path / name).is_symlink():
                    (path / name).symlink_to(f"..data/{name}")
            (path / "..new").symlink_to(version.name)
            (path / "..new").replace(path / "..data")

    def command(self, words: list[str]) -> list[str]:
        """The command line that runs `words` in this container. Further arguments are appended to `words`."""
        mounts = [(self.image.root, "/", True), (Path("/proc"), "/proc", True)]
        for mount in self.container["volumeMounts"]:
            mounts.append((self.sources[mount["name"]], mount["mountPath"], mount.get("readOnly", False)))
        script = [
            ["mount", "-o", "bind,ro" if is_read_only else "bind", str(source), str(self.image.directory(target))]
            for source, target, is_read_only in mounts
        ]
        user = "{runAsUser}:{runAsGroup}".format(**self.spec["securityContext"])
        assert user == self.image.user, f"{self.name} does not run as the image's user"
        variables = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin", **self.image.variables, **self.variables}
        pairs = ["=".join(pair).replace("LISTEN=0.0.0.0", f"LISTEN={self.address}") for pair in variables.items()]
        chroot = ["chroot", f"--userspec={user}", f"--groups={self.group or ''}", str(self.image.root)]
        script.append(["exec", "env", "-i", *pairs, *chroot])
        return ["unshare", "--mount", "sh", "-ec", "\n".join(map(shlex.join, script)) + ' "$@"', "sh", *words]

    def url(self, port_name: str) -> str:
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        return f"http://{self.address}:{ports[port_name]}"

    def passes(self, probe: str) -> bool:
        if probe not in self.container:
            return True
        request = self.container[probe]["httpGet"]
        try:
            with urllib.request.urlopen(self.url(request["port"]) + request["path"], timeout=10):
                return True
        except OSError:
            return False

    def sync(self, is_deleted: bool) -> None:
        code = self.process.poll()
        is_expected = code == 0 and (is_deleted or self.spec["restartPolicy"] == "Never")
        assert code is None or is_expected, f"{self.name} exited with {code}:\n{(self.directory / 'log').read_text()}"
        if is_deleted and code is None:
            if self.deadline is None:
                self.deadline = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
                self.process.terminate()
            assert time.monotonic() < self.deadline, f"{self.name} outlived its grace period"
        self.project_secrets()
        probes = ["startupProbe", "livenessProbe", "readinessProbe"]
        self.is_ready = code is None and not is_deleted and all(map(self.passes, probes))
        phase = "Running" if code is None else "Succeeded"
        if self.reported != (phase, self.is_ready):
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            ready = {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": now}
            status = {"phase": phase, "podIP": self.address, "conditions": [ready]}
            self.api.namespaced("PATCH", f"pods/{self.name}/status", {"status": status})
            self.reported = (phase, self.is_ready)


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], text)


class Kubelet:
    def __init__(self, api: ControlPlane, image: Image, directory: Path) -> None:
        self.api, self.image = api, image
        self.directory, self.volumes = directory / "pods", directory / "volumes"
        self.pods: dict[str, Pod] = {}
        self.addresses = iter(ipaddress.ip_network("127.0.1.0/24").hosts())
        # Many clusters have such a host, which must not count as one that lacks a pod.
        self.add_host("control-plane", {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"})

    def add_host(self, name: str, *taints: dict[str, str]) -> None:
        # The scheduler would put all pods on the large host if nothing kept them apart.
        cores = 1000 if name == "large" else 3
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
        status = {"capacity": {"cpu": str(cores), "memory": f"{3 * cores}Gi", "pods": "100"}}
        self.api.request("POST", "nodes", {"metadata": metadata, "spec": {"taints": taints}, "status": status})

    def endpoints(self, service: Any) -> list[Pod]:
        spec = service["spec"]
        selected = [pod for pod in list(self.pods.values()) if spec["selector"].items() <= pod.labels.items()]
        return [pod for pod in selected if pod.is_ready or spec.get("publishNotReadyAddresses")]

    def provision_volumes(self) -> None:
        for claim in self.api.items("persistentvolumeclaims"):
            path = self.volumes / claim["metadata"]["uid"]
            if not path.exists():
                (path / "lost+found").mkdir(mode=0o700, parents=True)
                spec = {
                    "accessModes": claim["spec"]["accessModes"],
                    "capacity": claim["spec"]["resources"]["requests"],
                    "claimRef": {key: claim["metadata"][key] for key in ["namespace", "name", "uid"]},
                    "hostPath": {"path": str(path)},
                }
                self.api.request("POST", "persistentvolumes", {"metadata": {"name": path.name}, "spec": spec})

    def publish_names(self) -> None:
        lines = []
        for service in self.api.items("services"):
            lines += [f"{pod.address} {service['metadata']['name']}\n" for pod in self.endpoints(service)]
        new = self.image.directory("/etc") / "hosts.new"
        new.write_text("".join(lines))
        new.replace(new.with_name("hosts"))

    def sync_pod(self, manifest: Any) -> None:
        uid, is_deleted = manifest["metadata"]["uid"], "deletionTimestamp" in manifest["metadata"]
        if uid not in self.pods:
            self.pods[uid] = Pod(self, manifest, str(next(self.addresses)))
        pod = self.pods[uid]
        try:
            pod.sync(is_deleted)
            if is_deleted and pod.process.returncode is not None:
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
                self.api.namespaced("DELETE", f"pods/{pod.name}", options)
        except urllib.error.HTTPError as error:
            # A controller may remove or replace a finished pod first.
            if error.code not in (404, 409):
                raise

    def run(self) -> None:
        while True:
            self.provision_volumes()
            scheduled = {pod["metadata"]["uid"]: pod for pod in self.api.items("pods") if "nodeName" in pod["spec"]}
            self.pods = {uid: pod for uid, pod in self.pods.items() if uid in scheduled}
            self.publish_names()
            for manifest in scheduled.values():
                self.sync_pod(manifest)
            time.sleep(0.5)
