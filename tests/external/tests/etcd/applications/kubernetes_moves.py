"""An API server moves from etcd to kvd by the steps of docs/guides/copy-etcd.md, and loses no object."""

import itertools
import signal
import subprocess
import threading
from http.client import HTTPException

from control_plane import ControlPlane
from harness import Store, kubernetes, run, say, started
from kube_api import ApiError, deployment, named, until
from systems import Etcd, address

MAPS = "/api/v1/namespaces/default/configmaps"
# An API server updates these itself, so only their UIDs stay.
ITS_OWN = {"leases", "endpoints", "endpointslices", "flowschemas", "apiservices"}


class Destination(Store):
    """One node on a copy of etcd, which grows to three."""

    def start(self):
        keeper = ["--port", str(self.keeper_port), "--data-dir", self.directory / "keeper"]
        self.run("keeper", [self.programs / "keeperd", *keeper])

    def follow(self, urls):
        to = self.directory / str(self.base)
        self.run("restore", [self.programs / "kvd", "restore", "--from-etcd", ",".join(urls), "--to", to, "--follow"])
        self.wait_for("following etcd")

    def wait_for(self, text):
        until(f"the restore says {text}", lambda: text in (self.directory / "restore.log").read_text())

    def finish(self):
        restore = self.processes.pop("restore")
        restore.send_signal(signal.SIGUSR1)
        assert restore.wait() == 0, "the restore has failed"
        say((self.directory / "restore.log").read_text())

    def grow(self):
        for port in self.ports()[1:]:
            self.start_node(port)
            add = [self.kvctl_program, "-e", address(self.base), "member", "add", address(port)]
            # A node is refused until it has found the cluster in the keeper.
            until(f"{port} is added", lambda add=add: subprocess.run(add, check=False).returncode == 0)
        self.wait_until_well()


def objects(api):
    """All stored objects. Resources that are not stored cannot be watched."""
    groups = [f"/apis/{group['preferredVersion']['groupVersion']}" for group in api.get("/apis")["groups"]]
    return {
        (resource["name"], item["metadata"].get("namespace"), item["metadata"]["name"]): item
        for group in ["/api/v1", *groups]
        for resource in api.get(group)["resources"]
        if "watch" in resource["verbs"]
        for item in api.get(f"{group}/{resource['name']}")["items"]
    }


def write(api, acknowledged):
    """Creates objects until the API server is gone."""
    try:
        for i in itertools.count():
            acknowledged.append(api.create(MAPS, named(f"late-{i}")))
    except (OSError, HTTPException):
        pass


def main(data):
    etcd, kvd, plane = started(Etcd(data, 1)), started(Destination(data)), started(ControlPlane(data, kubernetes()))
    plane.start_api_server("a", etcd.urls())
    api = plane.api("a")
    until("the default namespace exists", lambda: "default" in api.text("GET", "/api/v1/namespaces"))
    for i in range(50):
        api.create(MAPS, {**named(f"map-{i}"), "data": {"number": str(i)}})
    api.patch(f"{MAPS}/map-1", {"data": {"number": "one"}})
    api.create("/apis/apps/v1/namespaces/default/deployments", deployment("web", 3))
    api.create("/api/v1/namespaces/default/events", {**named("leased"), "involvedObject": {"namespace": "default"}})
    expected = objects(api)
    say(f"etcd has {len(expected)} objects")

    acknowledged = []
    writer = threading.Thread(target=write, args=(api, acknowledged))
    writer.start()
    kvd.follow(etcd.urls())
    copied = len(acknowledged)
    until("more is written after the copy", lambda: len(acknowledged) > copied + 20)
    plane.kill("a")
    writer.join()
    kvd.finish()
    etcd.kill(str(etcd.base))

    kvd.start_node(kvd.base)
    kvd.grow()
    plane.start_api_server("a", kvd.urls()[:1])
    api = plane.api("a")
    found = objects(api)
    # Whole objects are compared, with their UIDs and resource versions.
    for name, item in expected.items():
        assert found[name]["metadata"]["uid"] == item["metadata"]["uid"], name
        assert name[0] in ITS_OWN or found[name] == item, f"{name} was {item}, and is {found[name]}"
    for item in acknowledged:
        assert found["configmaps", "default", item["metadata"]["name"]]["metadata"] == item["metadata"], item
    say(f"kvd has them, and the {len(acknowledged)} that were written meanwhile")

    old = acknowledged[-1]
    try:
        next(api.watch(MAPS, resourceVersion=old["metadata"]["resourceVersion"], timeoutSeconds=10))
        raise AssertionError("a watch from before the move goes on")
    except ApiError as error:
        assert error.code == 410, error
    new = api.update(f"{MAPS}/{old['metadata']['name']}", {**old, "data": {"moved": "yes"}})
    assert int(new["metadata"]["resourceVersion"]) > int(old["metadata"]["resourceVersion"]) + 10**9, new
    kvd.check_no_crash()


run(main)
