"""A release of the chart whose pods run, and the clients of its clusters."""

import json
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from containers import REPOSITORY, TAG, output
from kube_api import Json, until
from kubelet import Kubelet, Pod
from plane import CHART

BEGUN = time.monotonic()


def say(text: str) -> None:
    print(f"{time.monotonic() - BEGUN:6.1f} s  {text}", flush=True)


class Release:
    def __init__(self, kubelet: Kubelet, name: str) -> None:
        self.kubelet, self.api, self.name = kubelet, kubelet.api, name
        self.domain = f"{kubelet.namespace}.svc.cluster.local"
        # The administrator's folder, once clients use TLS.
        self.login: Path | None = None

    def apply(self, *values: str) -> None:
        """Installs or upgrades the release. Earlier values stay."""
        image = f"image.repository={REPOSITORY},image.tag={TAG},stopDelaySeconds=1,minReadySeconds=0"
        flags = ["--install", "--reuse-values", *(f"--set={value}" for value in (image, *values))]
        self.kubelet.plane.helm(self.kubelet.namespace, "upgrade", self.name, CHART, *flags)

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        def attempt() -> object:
            assert not self.kubelet.failures, self.kubelet.failures[0]
            return condition()

        until(what, attempt)

    def set_path(self, program: str) -> str:
        return f"/apis/apps/v1/namespaces/{self.kubelet.namespace}/statefulsets/{self.name}-{program}"

    def scale(self, program: str, replicas: int) -> None:
        """As `kubectl scale`."""
        self.api.patch(f"{self.set_path(program)}/scale", {"spec": {"replicas": replicas}})

    def settle(self, *programs: str) -> None:
        """Waits until these StatefulSets have exactly their pods, updated and ready."""

        def is_settled(program: str) -> bool:
            found = self.api.get(self.set_path(program))
            counts = {found["status"].get(it, 0) for it in ("replicas", "readyReplicas", "updatedReplicas")}
            is_observed = found["status"].get("observedGeneration") == found["metadata"]["generation"]
            return is_observed and counts == {found["spec"]["replicas"]}

        for program in programs:
            self.wait(f"{self.name}-{program} has settled", lambda program=program: is_settled(program))

    def pod(self, program: str, ordinal: int) -> Pod:
        return self.kubelet.pods[f"{self.name}-{program}-{ordinal}"]

    def host(self, program: str, ordinal: int) -> str:
        return f"{self.name}-{program}-{ordinal}.{self.name}-pods.{self.domain}"

    def client(self, command: Sequence[str], *flags: str, address: str = "") -> list[str]:
        """The command that runs a client in the pods' network."""
        endpoints = ",".join(f"{self.host('kvd', ordinal)}:5000" for ordinal in range(3))
        flags = (*flags, "--user=0", f"--env=KVCTL_ENDPOINTS={endpoints}")
        if self.login:
            flags += (f"--volume={self.login}:/tls:ro", "--env=KVCTL_SECURE=/tls")
        network = self.kubelet.network
        return network.command(address or network.brief_address(), flags, f"{REPOSITORY}:{TAG}", command)

    def kvctl(self, *arguments: str) -> Json:
        return json.loads(output(*self.client(["kvctl", "--timeout=1min", "--output=json", *arguments])))

    def expect_nodes(self, count: int) -> dict[int, Json]:
        """Waits until kvd's members are exactly its first pods, and all vote. Returns them by ordinal."""
        addresses = {f"{self.host('kvd', ordinal)}:5000": ordinal for ordinal in range(count)}
        members: list[Json] = []

        def are_there() -> bool:
            members[:] = self.kvctl("member", "list")["members"]
            are_well = all(it["live"] and it["role"] in ("leader", "voter") for it in members)
            return are_well and sorted(it["address"] for it in members) == sorted(addresses)

        self.settle("kvd")
        self.wait(f"kvd has {count} voters", are_there)
        return {addresses[member["address"]]: member for member in members}

    def expect_status_in(self, program: str) -> None:
        """Waits until plain `kvctl status` succeeds with the variables and the files of a pod."""
        pod, network = self.pod(program, 0), self.kubelet.network
        variables = [f"--env={name}={value}" for name, value in pod.variables().items()]

        def succeeds() -> bool:
            flags, image = [*pod.mounted, *pod.confinement(), *variables], pod.container["image"]
            command = network.command(network.brief_address(), flags, image, ["kvctl", "status"])
            return subprocess.run(command, capture_output=True, check=False).returncode == 0

        self.wait(f"kvctl status works in {pod.name}", succeeds)

    def expect_keepers(self, count: int) -> None:
        def counts(ordinal: int) -> bool:
            lines = self.pod("keeperd", ordinal).get("admin", "/metrics")[1].splitlines()
            return any(float(line.split()[1]) == count for line in lines if line.startswith("quorum_size "))

        self.settle("keeperd")
        self.wait(f"keeperd has {count} voters", lambda: all(map(counts, range(count))))

    def expect_brokers(self, count: int) -> None:
        def are_there() -> bool:
            command = ["brokerd", "brokers", "--secure=/tls", f"--broker={self.name}-brokerd.{self.domain}:9092"]
            # The command does not retry, and prints nothing if it fails.
            listed = subprocess.run(self.client(command), capture_output=True, text=True, check=False).stdout
            rows = [line.split() for line in listed.splitlines()[1:]]
            expected = [(str(ordinal + 1), f"{self.host('brokerd', ordinal)}:9092") for ordinal in range(count)]
            return [(row[0], row[2]) for row in rows] == expected and all(row[1] != "offline" for row in rows)

        self.settle("brokerd")
        self.wait(f"brokerd has {count} members", are_there)

    def delete_volume(self, program: str, ordinal: int) -> None:
        old = self.pod(program, ordinal)
        self.api.delete(f"{self.kubelet.path}/persistentvolumeclaims/data-{old.name}")
        self.api.delete(old.path)
        self.wait(f"{old.name} is back", lambda: (new := self.pod(program, ordinal)) is not old and new.is_ready)

    def await_job(self, name: str) -> None:
        def has_succeeded() -> bool:
            status = self.api.get(f"/apis/batch/v1/namespaces/{self.kubelet.namespace}/jobs/{name}")["status"]
            assert not status.get("failed"), f"the job {name} has failed"
            return bool(status.get("succeeded"))

        self.wait(f"the job {name} is complete", has_succeeded)

    @contextmanager
    def verified(self, name: str) -> Iterator[None]:
        """Runs `kvctl verify` during the block. No request may fail, or be left without an outcome."""
        directory = self.kubelet.directory
        command = ["kvctl", "verify", "--seconds=3600", "--clients=3", "--workload=basic", "--timeout=1min"]
        command += ["--output=json", f"--history=/out/{name}.jsonl", f"--html=/out/{name}.html"]
        # The clients send as fast as they can, so their processor time sets the load.
        flags = [f"--volume={directory}:/out", "--cpu-period=20000", "--cpu-quota=1000"]
        with (directory / f"{name}.log").open("ab") as log:
            run = self.client(command, *flags, address=self.kubelet.network.new_address())
            process = subprocess.Popen(run, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log)
        self.wait("verify has begun", lambda: self.kvctl("count", "kvctl-verify/")["count"] != "0")
        yield
        assert process.poll() is None, "verify has ended early"
        process.send_signal(signal.SIGINT)
        report = json.loads(process.communicate()[0])
        with (directory / f"{name}.jsonl").open() as history:
            last = {operation["client"]: operation for operation in map(json.loads, history)}
        # The signal may cut off the last request of each client.
        cut_off = sum(operation["returned"] is None for operation in last.values())
        failed, unknown = (sum(kind[outcome] for kind in report["kinds"]) for outcome in ("failed", "unknown"))
        assert (report["verdict"], failed) == ("holds", 0) and unknown <= cut_off, report
        slowest = max(kind["max_ms"] for kind in report["kinds"])
        say(f"{report['operations']} requests are linearizable, and none has failed; the slowest took {slowest:.0f} ms")
