"""Kubernetes' control plane on three secure nodes of kvd, which are killed and restarted throughout.

With KV_TEST_KUBERNETES_SOAK set, it goes on until the API server has made its own consistency checks. Their period
of 5 to 7.5 minutes is compiled in.
"""

import itertools
import os
import random
import threading

import kubernetes_controllers
import kubernetes_storage
from control_plane import ControlPlane
from harness import SecureStore, kubernetes, run, say, started
from kube_api import PATIENCE, named, until
from kubernetes_client import Client, join, spawn
from kubernetes_history import History
from systems import HOST

MIN_KILLS = 6
# Seconds for which a killed node stays away, and for which all three then run. A new leader restarts the TTL of a
# young lease, so an event can expire only if leaders last longer than that.
DOWNTIME, UPTIME = 1, 2.5
# Every other uptime is long enough for a watch to get its first progress notification, which comes after 5 s. An idle
# cache that was on each victim for a whole compaction interval would resume from a compacted revision.
LONG_UPTIME = 5.5
SOAK = "KV_TEST_KUBERNETES_SOAK" in os.environ
CHECKS = "apiserver_storage_consistency_checks_total"


class World:
    """What the scenarios share: two API servers, a custom resource, a controller manager and a scheduler."""

    compaction_interval = 20
    event_ttl = 3
    election = ("--leader-elect-lease-duration=30s", "--leader-elect-renew-deadline=25s")

    def __init__(self, store, plane):
        self.store, self.plane = store, plane
        # Set when the scenarios of a fixed length have ended.
        self.done = threading.Event()
        self.kills = 0
        self.widget = {"apiVersion": "example.com/v1", "kind": "Widget"}
        self.login = add_api_server_user(store)
        # They do not compact. With an interval of 0, they would not notice compactions either.
        flags = [*self.login, "--etcd-compaction-interval=24h", f"--event-ttl={self.event_ttl}s"]
        plane.start_api_server("cached", store.urls(), *flags)
        plane.start_api_server("uncached", store.urls(), *flags, "--watch-cache=false")
        self.servers = self.cached, self.uncached = Client(plane.api("cached")), Client(plane.api("uncached"))
        self.define_widgets()
        plane.start_controller_manager("controller-manager", "cached", *self.election)
        plane.start_scheduler("first-scheduler", "cached", *self.election)

    def start_compacting(self):
        """Starts a third API server for that. No other setting delays the first compaction."""
        interval = f"--etcd-compaction-interval={self.compaction_interval}s"
        self.plane.start_api_server("compacting", self.store.urls(), *self.login, interval, "--watch-cache=false")

    def define_widgets(self):
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        spec = {"group": "example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"}}
        spec["versions"] = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
        self.cached.create(definitions, {**named("widgets.example.com"), "spec": spec})
        for api in self.servers:
            for path in (self.widgets("default"), "/apis/example.com/v1"):
                until(f"{api.name} serves {path}", lambda api=api, path=path: api.find(path))

    def widgets(self, namespace):
        return f"/apis/example.com/v1/namespaces/{namespace}/widgets"

    def total(self, metric, **labels):
        return sum(value for has, value in self.cached.metric(metric) if labels.items() <= has.items())


def add_api_server_user(store):
    """Makes the user of docs/guides/kubernetes.md, and returns the API server's flags for it."""
    keys = [f"--{right}={prefix}" for prefix in ("/registry/", "compact_rev_key") for right in ("read", "write")]
    store.manage("role", "add", "kubernetes", *keys, "--operate")
    store.manage("user", "add", "kube-apiserver", "--role", "kubernetes", "--certificate-only")
    store.manage("certs", "client", str(store.certs), "kube-apiserver")
    folder = store.certs / "kube-apiserver"
    return [f"--etcd-cafile={folder}/ca.pem", f"--etcd-certfile={folder}/cert.pem", f"--etcd-keyfile={folder}/key.pem"]


def kill_nodes(world):
    """Kills the leader and a follower in turn."""
    store = world.store
    for kills_leader in itertools.cycle([True, False]):
        if world.done.wait(UPTIME if kills_leader else LONG_UPTIME):
            return
        store.check_running()
        world.plane.check_running()
        leader = store.leader()
        victim = leader if kills_leader else random.choice([port for port in store.ports() if port != leader])
        store.kill(str(victim))
        world.done.wait(DOWNTIME)
        store.restart(victim)
        world.kills += 1


def run_scenarios(world):
    def announced(scenario):
        scenario(world)
        say(f"passed: {scenario.__name__}")

    def before_and_after_compaction():
        join([spawn(announced, scenario) for scenario in kubernetes_storage.BEFORE_COMPACTION])
        world.start_compacting()
        announced(kubernetes_storage.compaction)

    scenarios = kubernetes_storage.SCENARIOS + kubernetes_controllers.SCENARIOS
    join([spawn(before_and_after_compaction), *(spawn(announced, scenario) for scenario in scenarios)])
    until(f"{MIN_KILLS} nodes were killed", lambda: world.kills >= MIN_KILLS)
    if SOAK:
        def are_checked():
            world.done.wait(10)
            return all(world.total(CHECKS, resource=name) for name in ("secrets", "pods", "leases", "widgets"))

        until("the API server has checked its caches", are_checked, 450 + PATIENCE)
    world.done.set()


def check_metrics(world, initializations):
    now = world.cached.metric("apiserver_watch_cache_initializations_total")
    assert now == initializations, f"caches were refilled: {[series for series in now if series not in initializations]}"
    reads = "apiserver_watch_cache_consistent_read_total"
    served, checked = world.total(reads, success="true"), world.total(CHECKS, status="success")
    assert served > 0, "the API server does not trust the store's progress notifications"
    # A read waits 3 s for the cache, and no setting changes that. So this test runs alone.
    assert world.total(reads, fallback="true") == 0, world.cached.metric(reads)
    assert world.total(CHECKS) == checked, world.cached.metric(CHECKS)
    say(f"{len(initializations)} caches, {served:.0f} consistent lists from them, {checked:.0f} own checks")
    waits = "apiserver_watch_cache_read_wait_seconds_bucket"
    series = world.cached.metric(waits)
    counts = {bound: sum(int(n) for has, n in series if has["le"] == bound) for bound in ("0.2", "1", "2", "+Inf")}
    say(f"reads by the most seconds that they waited for a cache: {counts}")


def main(data):
    store = started(SecureStore(data))
    world = World(store, started(ControlPlane(data, kubernetes())))
    secrets = world.cached.namespace("history") + "/secrets"
    histories = [History(world, secrets, {}), History(world, world.widgets("history"), world.widget)]
    initializations = world.cached.metric("apiserver_watch_cache_initializations_total")
    assert initializations
    say("the control plane is ready")
    jobs = [spawn(job, world) for job in (kill_nodes, run_scenarios, kubernetes_storage.caches_match_the_store)]
    jobs += [spawn(history.check) for history in histories]
    join(jobs)
    say(f"{world.kills} nodes were killed, and {Client.lost} requests lost their connection")
    check_metrics(world, initializations)
    store.check_no_crash()
    store.check_no_secret((store.certs / HOST / "zookeeper.secret").read_text().strip())
    world.plane.check_running()


if __name__ == "__main__":
    run(main)
