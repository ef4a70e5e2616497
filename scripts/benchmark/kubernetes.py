"""Measures the processor time and memory of kvd and of etcd, three nodes each, under the same Kubernetes load.

The load is a fixed amount of work at a fixed pace, through kube-apiserver, kube-controller-manager and kube-scheduler.
In each round, Deployments are created in a new namespace, their pods are scheduled, reported as running and listed,
and the namespace of the round before is deleted. Meanwhile each node renews its Lease every ten seconds.

The API server uses an etcd older than 3.5.13 differently: it reads each consistent list from the store. So with such
an etcd, kvd is also measured while it claims etcd's version.
"""

import argparse
import itertools
import os
import re
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from control_plane import ControlPlane
from kube_api import Api, deployment, named, node, until
from measure import Watch, sample
from runs import choose_programs, count, new_parser, scratch
from systems import TARGET, Etcd, KvdWithEtcdApi, require_etcd

LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
# Seconds between two renewals of a node's Lease, as in the kubelet.
HEARTBEAT = 10
PODS_PER_DEPLOYMENT = 20
# The default limits of 20 and 50 requests per second would set the pace.
UNTHROTTLED = ("--kube-api-qps=500", "--kube-api-burst=500")
FLOOR, GOAL = 0.5, 0.25


@dataclass(frozen=True)
class Usage:
    """The seconds of processor time during the load, and the peak of resident memory in MiB."""

    cpu: float
    memory: float


@dataclass(frozen=True)
class Result:
    nodes: Usage
    keeper: Usage
    seconds: float
    requests: float


class Meter:
    """Measures processes from its creation on."""

    def __init__(self, processes: list[int]) -> None:
        self.watch, self.first = Watch(processes), sample(processes)
        self.watch.start()

    def stop(self) -> Usage:
        self.watch.ended.set()
        self.watch.join()
        last = sample(self.watch.servers)
        return Usage(last["cpu"] - self.first["cpu"], max(s["memory"] for s in [*self.watch.samples, last]) / 2**20)


class KvdAsOldEtcd(KvdWithEtcdApi):
    version = ""

    def node_flags(self, port: int) -> list[str]:
        return [*super().node_flags(port), "--etcd-version", self.version]


def renew_leases(api: Api, nodes: list[str], ended: threading.Event) -> None:
    begun = time.monotonic()
    for number, name in enumerate(itertools.cycle(nodes)):
        if ended.wait(begun + number * HEARTBEAT / len(nodes) - time.monotonic()):
            return
        api.patch(f"{LEASES}/{name}", {"spec": {"renewTime": time.strftime("%FT%T.000000Z", time.gmtime())}})


def run_pods(api: Api, namespace: str, deployments: int) -> None:
    """Creates pods, and does the kubelet's part of starting them."""
    api.create("/api/v1/namespaces", named(namespace))
    core = f"/api/v1/namespaces/{namespace}"
    until("pods are admitted", lambda: api.get(f"{core}/serviceaccounts", resourceVersion=0)["items"])
    for number in range(deployments):
        api.create(f"/apis/apps/v1/namespaces/{namespace}/deployments", deployment(f"d{number}", PODS_PER_DEPLOYMENT))
    names = itertools.islice(scheduled_pods(api, f"{core}/pods"), deployments * PODS_PER_DEPLOYMENT)
    for number, name in enumerate(names, 1):
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        api.patch(f"{core}/pods/{name}/status", {"status": status})
        subject = {"kind": "Pod", "namespace": namespace, "name": name}
        api.create(f"{core}/events", {**named(f"{name}.started"), "involvedObject": subject, "reason": "Started"})
        if number % PODS_PER_DEPLOYMENT == 0:
            list(api.pages("/api/v1/pods", 500))


def scheduled_pods(api: Api, path: str) -> Iterator[str]:
    """The name of each, once. The API server ends a watch that is read slowly."""
    seen = set()
    while True:
        for _, pod in api.watch(path, fieldSelector="spec.nodeName!=", resourceVersion=0):
            if (name := pod["metadata"]["name"]) not in seen:
                seen.add(name)
                yield name


def apply_load(api: Api, sizes: argparse.Namespace) -> None:
    begun, ended = time.monotonic(), threading.Event()
    nodes = [f"node-{number}" for number in range(sizes.nodes)]
    for name in nodes:
        api.create("/api/v1/nodes", node(name))
        api.create(LEASES, {**named(name), "spec": {"holderIdentity": name}})
    with ThreadPoolExecutor() as pool:
        heartbeats = pool.submit(renew_leases, api, nodes, ended)
        try:
            for number in range(sizes.rounds):
                if number > 0:
                    api.delete(f"/api/v1/namespaces/round-{number - 1}")
                run_pods(api, f"round-{number}", sizes.deployments)
                time.sleep(max(0, begun + (number + 1) * sizes.seconds - time.monotonic()))
            terminating = {"fieldSelector": "status.phase=Terminating", "resourceVersion": 0}
            until("the namespaces are gone", lambda: not api.get("/api/v1/namespaces", **terminating)["items"])
        finally:
            ended.set()
        heartbeats.result()


def measure(store: KvdWithEtcdApi | Etcd, data: str, sizes: argparse.Namespace) -> Result:
    with store, ControlPlane(data, sizes.kubernetes) as plane:
        begun = time.monotonic()
        keeper = [process.pid for name, process in store.processes.items() if name == "keeper"]
        meters = Meter(store.servers()), Meter(keeper)
        plane.start_api_server("api", store.urls())
        api = plane.api("api")
        plane.start_controller_manager("controller-manager", "api", *UNTHROTTLED)
        plane.start_scheduler("scheduler", "api", *UNTHROTTLED)
        apply_load(api, sizes)
        store.check_running()
        plane.check_running()
        requests = sum(value for _, value in api.metric("etcd_requests_total"))
        result = Result(meters[0].stop(), meters[1].stop(), time.monotonic() - begun, requests)
    print(f"{store.name}: {result}", file=sys.stderr)
    return result


def show(results: dict[str, Result], etcd: Result) -> None:
    def cells(nodes: float, keeper: float, theirs: float) -> list[str]:
        ratio = (nodes + keeper) / theirs
        verdict = "goal" if ratio <= GOAL else "floor" if ratio <= FLOOR else "MISSED"
        return [f"{nodes:.1f} + {keeper:.1f}", f"{ratio:.2f} ({verdict})"]

    print("| store | seconds | requests | CPU seconds, nodes + keeper | of etcd's | MiB, nodes + keeper | of etcd's |")
    print("|---|---:|---:|---:|---:|---:|---:|")
    for title, result in results.items():
        row = [title, f"{result.seconds:.0f}", f"{result.requests:,.0f}"]
        if result is etcd:
            row += [f"{etcd.nodes.cpu:.1f}", "", f"{etcd.nodes.memory:.1f}", ""]
        else:
            row += cells(result.nodes.cpu, result.keeper.cpu, etcd.nodes.cpu)
            row += cells(result.nodes.memory, result.keeper.memory, etcd.nodes.memory)
        print(f"| {' | '.join(row)} |")


def add_kubernetes_option(parser: argparse.ArgumentParser) -> None:
    def programs(text: str) -> Path:
        if not Path(text, "kube-apiserver").is_file():
            raise argparse.ArgumentTypeError(f"{text} lacks kube-apiserver: `scripts/test kubernetes` installs it")
        return Path(text).resolve()

    installed = os.environ.get("KV_TEST_KUBERNETES", str(TARGET.parent / "kubernetes-1.34/bin"))
    parser.add_argument(
        "--kubernetes", type=programs, default=installed, metavar="DIR", help="its programs (those of scripts/test)"
    )


def parse_arguments() -> argparse.Namespace:
    parser = new_parser("kubernetes", __doc__, seconds=15)
    add = parser.add_argument
    add_kubernetes_option(parser)
    add("--nodes", type=count, default=200, metavar="N", help="of Kubernetes (200)")
    add("--deployments", type=count, default=10, metavar="N", help=f"of {PODS_PER_DEPLOYMENT} pods, per round (10)")
    add("--rounds", type=count, default=6, metavar="N", help="of the load (6)")
    sizes = choose_programs(parser)
    require_etcd()
    if sizes.deployments * PODS_PER_DEPLOYMENT * 2 > sizes.nodes * 110:
        parser.error("the pods of two rounds must fit on the nodes, 110 on each")
    return sizes


def main() -> None:
    sizes = parse_arguments()
    version = re.findall(r"etcd Version: ([\d.]+)", subprocess.check_output(["etcd", "--version"], text=True))[0]
    with scratch() as data:
        etcd = measure(Etcd(data), data, sizes)
        results = {f"etcd {version}": etcd, "kvd": measure(KvdWithEtcdApi(data), data, sizes)}
        if tuple(map(int, version.split("."))) < (3, 5, 13):
            KvdAsOldEtcd.version = version
            results[f"kvd --etcd-version {version}"] = measure(KvdAsOldEtcd(data), data, sizes)
    show(results, etcd)


if __name__ == "__main__":
    main()
