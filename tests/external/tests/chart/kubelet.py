"""Runs the pods of one namespace in Docker, in the place of a scheduler, a kubelet and a provisioner of volumes.

Commands, variables, mounts, users, probes and hooks all come from the pod. Each pod gets a new address, and the names
that Services give it.
"""

import base64
import http.client
import os
import re
import subprocess
import threading
import time
import traceback
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

from containers import Network, output
from kube_api import ApiError, Json
from plane import PORT, Plane

TICK = 0.2


class Kubelet:
    def __init__(self, plane: Plane, network: Network, namespace: str, directory: Path) -> None:
        self.plane, self.api, self.network = plane, plane.api, network
        self.namespace, self.path, self.directory = namespace, f"/api/v1/namespaces/{namespace}", directory
        directory.mkdir()
        # The latest pod of each name.
        self.pods: dict[str, Pod] = {}
        # A pod stays pending until this is true of its name.
        self.may_start: Callable[[str], bool] = lambda _: True
        self.failures: list[str] = []
        self.spawn(self.watch)

    def spawn(self, task: Callable[[], None]) -> None:
        def run() -> None:
            try:
                task()
            except Exception:  # noqa: BLE001 (the scenario reports it)
                self.failures.append(traceback.format_exc())

        threading.Thread(target=run, daemon=True).start()

    def watch(self) -> None:
        known: dict[str, Pod] = {}
        while True:
            for event, item in self.api.watch(f"{self.path}/pods", timeoutSeconds=240):
                name, uid = item["metadata"]["name"], item["metadata"]["uid"]
                if uid not in known:
                    known[uid] = self.pods[name] = Pod(self, item)
                    self.spawn(known[uid].run)
                known[uid].is_deleted |= event == "DELETED" or "deletionTimestamp" in item["metadata"]

    def find(self, path: str) -> Json | None:
        try:
            return self.api.get(f"{self.path}/{path}")
        except ApiError as error:
            if error.code == 404:
                return None
            raise

    def volume(self, claim: str) -> Path | None:
        """The directory of a claim, unless that is missing or deleted. A new claim gets an empty one."""
        found = self.find(f"persistentvolumeclaims/{claim}")
        if not found or "deletionTimestamp" in found["metadata"]:
            return None
        return self.directory / f"volume-{found['metadata']['uid']}"


class Pod:
    def __init__(self, kubelet: Kubelet, item: Json) -> None:
        self.kubelet, self.api, self.metadata, self.spec = kubelet, kubelet.api, item["metadata"], item["spec"]
        self.name, self.uid = self.metadata["name"], self.metadata["uid"]
        self.path = f"{kubelet.path}/pods/{self.name}"
        (self.container,) = self.spec["containers"]
        self.log = kubelet.directory / f"{self.name}.log"
        self.address = ""
        self.is_deleted = self.is_started = self.is_ready = self.is_stopping = False
        self.restarts = 0
        # The flags for its volumes, once it runs.
        self.mounted: list[str] = []

    def run(self) -> None:
        claims = [it["persistentVolumeClaim"] for it in self.spec.get("volumes", []) if "persistentVolumeClaim" in it]
        while not (self.kubelet.may_start(self.name) and all(self.kubelet.volume(it["claimName"]) for it in claims)):
            if self.is_deleted:
                return
            time.sleep(TICK)
        # The deletion of a pod on a node waits for the kubelet.
        if not self.send("POST", "/binding", {"metadata": self.identity(), "target": {"name": "docker"}}):
            return
        self.address = self.kubelet.network.new_address()
        self.mounted = self.mounts()
        flags = [*self.mounted, *self.names(), *self.confinement(), f"--label=pod={self.uid}"]
        if self.spec.get("shareProcessNamespace"):
            flags.append("--init")
        while True:
            status = self.run_container(flags)
            if self.is_deleted or self.spec["restartPolicy"] == "Never":
                break
            self.report("Running", is_ready=False)
            self.restarts += 1
            time.sleep(1)
            if self.is_deleted:
                break
        self.report("Failed" if status else "Succeeded", is_ready=False)
        if self.is_deleted:
            self.send("DELETE", "", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def run_container(self, flags: list[str]) -> int:
        variables = [f"--env={name}={value}" for name, value in self.variables().items()]
        image, command = self.container["image"], [*self.container["command"], *self.container.get("args", [])]
        with self.log.open("ab") as log:
            run = self.kubelet.network.command(self.address, [*flags, *variables], image, command)
            process = subprocess.Popen(run, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.is_started = "startupProbe" not in self.container
        self.report("Running", is_ready=False)
        due: dict[str, float] = {}
        failures: dict[str, int] = {}
        while process.poll() is None and not self.is_deleted:
            for kind in ("livenessProbe", "readinessProbe") if self.is_started else ("startupProbe",):
                if (probe := self.container.get(kind)) and time.monotonic() >= due.get(kind, 0):
                    due[kind] = time.monotonic() + probe["periodSeconds"]
                    failures[kind] = 0 if self.passes(probe) else failures.get(kind, 0) + 1
                    self.on_probe(kind, failures[kind], probe["failureThreshold"])
            time.sleep(TICK)
        if process.poll() is None:
            if "lifecycle" in self.container:
                time.sleep(self.container["lifecycle"]["preStop"]["sleep"]["seconds"])
            # Docker drops a signal for a container that it is still creating.
            while process.poll() is None and not output("docker", "ps", "--quiet", f"--filter=label=pod={self.uid}"):
                time.sleep(TICK)
            self.is_stopping = True
            process.terminate()
        # No server of the scenarios has a reason to wait until it is killed.
        return process.wait(self.spec["terminationGracePeriodSeconds"])

    def on_probe(self, kind: str, failures: int, threshold: int) -> None:
        if kind != "readinessProbe":
            assert failures < threshold, f"the {kind} of {self.name} has failed"
            self.is_started |= failures == 0
        elif (is_ready := failures == 0 or (self.is_ready and failures < threshold)) != self.is_ready:
            self.report("Running", is_ready)

    def passes(self, probe: Json) -> bool:
        return 200 <= self.get(probe["httpGet"]["port"], probe["httpGet"]["path"], probe["timeoutSeconds"])[0] < 400

    def get(self, port: str, path: str, timeout: float = 30, host: str = "") -> tuple[int, str]:
        """The status and the body from the port of this name; status 0 if there is no response."""
        number = next(it["containerPort"] for it in self.container["ports"] if it["name"] == port)
        connection = http.client.HTTPConnection(self.address, number, timeout=timeout)
        try:
            connection.request("GET", path, headers={"Host": host} if host else {})
            response = connection.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException):
            return 0, ""
        finally:
            connection.close()

    def report(self, phase: str, is_ready: bool) -> None:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        conditions = [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}]
        status = {"phase": phase, "conditions": conditions, "podIP": self.address}
        self.send("PATCH", "/status", {"metadata": self.identity(), "status": status})
        self.is_ready = is_ready

    def identity(self) -> Json:
        return {"name": self.name, "uid": self.uid}

    def send(self, method: str, subresource: str, body: Json) -> bool:
        """Returns whether the pod still exists."""
        try:
            self.api.request(method, self.path + subresource, body)
        except ApiError as error:
            if error.code not in (404, 409):
                raise
            return False
        return True

    def variables(self) -> dict[str, str]:
        variables = {"KUBERNETES_SERVICE_HOST": self.kubelet.plane.host, "KUBERNETES_SERVICE_PORT": str(PORT)}
        for variable in self.container.get("env", []):
            match variable:
                case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                    value = self.name
                case {"valueFrom": {"configMapKeyRef": {"name": name, "key": key}}}:
                    value = self.api.get(f"{self.kubelet.path}/configmaps/{name}")["data"][key]
                case _:
                    value = re.sub(r"\$\((\w+)\)", lambda it: variables.get(it[1], it[0]), variable["value"])
            variables[variable["name"]] = value
        return variables

    def names(self) -> list[str]:
        """The names of the Services that select the pod, and its own, which needs the Service of its subdomain."""
        names = []
        for service in self.api.get(f"{self.kubelet.path}/services")["items"]:
            name, spec = service["metadata"]["name"], service["spec"]
            if spec["selector"].items() <= self.metadata["labels"].items():
                names.append(f"{name}.{self.kubelet.namespace}.svc.cluster.local")
                if name == self.spec.get("subdomain") and spec["clusterIP"] == "None":
                    assert spec["publishNotReadyAddresses"], "Docker's names do not follow readiness"
                    names.append(f"{self.spec['hostname']}.{names[-1]}")
        return [f"--network-alias={name}" for name in names]

    def confinement(self) -> list[str]:
        pod, container = self.spec["securityContext"], self.container["securityContext"]
        flags = [f"--user={pod['runAsUser']}:{pod['runAsGroup']}", f"--group-add={pod['fsGroup']}"]
        flags += [f"--cap-drop={name}" for name in container["capabilities"]["drop"]]
        flags += ["--read-only"] if container["readOnlyRootFilesystem"] else []
        return flags + ([] if container["allowPrivilegeEscalation"] else ["--security-opt=no-new-privileges"])

    def mounts(self) -> list[str]:
        volumes = {volume["name"]: self.provide(volume) for volume in self.spec["volumes"]}
        return [
            f"--volume={volumes[mount['name']]}:{mount['mountPath']}{':ro' if mount.get('readOnly') else ''}"
            for mount in self.container["volumeMounts"]
        ]

    def provide(self, volume: Json) -> Path:
        """Fills the directory of a volume. It belongs to root and to the pod's fsGroup."""
        directory = self.kubelet.directory / f"{self.uid}-{volume['name']}"
        match volume:
            case {"persistentVolumeClaim": {"claimName": claim}}:
                directory, files, mode = self.kubelet.volume(claim), {}, 0
            case {"secret": {"secretName": name, "defaultMode": mode}}:
                data = self.api.get(f"{self.kubelet.path}/secrets/{name}")["data"]
                files = {key: base64.b64decode(value) for key, value in data.items()}
            case {"projected": {"defaultMode": mode}}:
                account = f"{self.kubelet.path}/serviceaccounts/{self.spec['serviceAccountName']}"
                bound = {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", **self.identity()}}
                token = self.api.create(f"{account}/token", {"spec": bound})["status"]["token"]
                files = {"token": token.encode(), "ca.crt": self.kubelet.plane.authority.read_bytes()}
            case _:
                raise NotImplementedError(volume)
        directory.mkdir(exist_ok=True)
        os.chown(directory, 0, self.spec["securityContext"]["fsGroup"])
        directory.chmod(0o2775)
        for name, content in files.items():
            (directory / name).write_bytes(content)
            (directory / name).chmod(mode)
        return directory
