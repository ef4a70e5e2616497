"""What kube-controller-manager and kube-scheduler do through the API servers."""

from kube_api import deployment, named, node, until
from kubernetes_client import name_of

NODES = ["node-a", "node-b", "node-c"]
SCHEDULER_LEASE = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler"


def deployments_and_failover(world):
    api = world.uncached
    for name in NODES:
        api.create("/api/v1/nodes", node(name))
    pods = api.namespace("workload") + "/pods"
    apps = "/apis/apps/v1/namespaces/workload"

    def wait_for_pods(count):
        def are_scheduled():
            placed = [pod["spec"].get("nodeName") for pod in api.items(pods)]
            return len(placed) == count and set(placed) <= set(NODES)

        until(f"{count} pods are scheduled", are_scheduled)

    api.create(f"{apps}/deployments", deployment("web", 6))
    wait_for_pods(6)

    # The first scheduler is alone until it leads, so it is known which one to kill.
    before = api.get(SCHEDULER_LEASE)["spec"]
    world.plane.start_scheduler("second-scheduler", api.name, *world.election)
    world.plane.kill("first-scheduler")
    api.patch(f"{apps}/deployments/web", {"spec": {"replicas": 12}})
    wait_for_pods(12)
    after = api.get(SCHEDULER_LEASE)["spec"]
    assert after["holderIdentity"] != before["holderIdentity"]
    assert (before["leaseTransitions"], after["leaseTransitions"]) == (0, 1)

    def is_gone():
        # Deleting a pod takes two writes. If the second is lost with its connection, it is the kubelet's to repeat.
        for pod in api.items(pods):
            if "deletionTimestamp" in pod["metadata"]:
                api.delete(pods, fieldSelector=f"metadata.name={name_of(pod)}")
        return not api.find(f"{apps}/deployments/web")

    api.delete(f"{apps}/deployments/web", {"propagationPolicy": "Foreground"})
    until("the Deployment is gone", is_gone)
    assert api.items(f"{apps}/replicasets") == []
    wait_for_pods(0)


def garbage_collection(world):
    api = world.cached
    path = api.namespace("garbage") + "/secrets"

    def create(name, *owners):
        references = [
            {"apiVersion": "v1", "kind": "Secret", "name": name_of(owner), "uid": owner["metadata"]["uid"]}
            for owner in owners
        ]
        return api.create(path, named(name, ownerReferences=references))

    root, other = create("root"), create("other")
    create("grandchild", create("child", root))
    create("shared", root, other)
    api.delete(f"{path}/root")
    until("the dependents are gone", lambda: [name_of(item) for item in api.items(path)] == ["other", "shared"])


def namespace_deletion(world):
    api = world.cached
    namespace = api.namespace("doomed")
    for number in range(10):
        api.create(f"{namespace}/configmaps", named(f"map-{number}"))
        api.create(world.widgets("doomed"), {**world.widget, **named(f"widget-{number}")})
    api.create("/apis/apps/v1/namespaces/doomed/deployments", deployment("web", 3))
    until("there are pods", lambda: api.items(f"{namespace}/pods"))
    api.delete(namespace)
    until("the namespace is gone", lambda: not api.find(namespace))
    for path in (f"{namespace}/configmaps", f"{namespace}/pods", world.widgets("doomed")):
        assert world.uncached.items(path) == [], path


SCENARIOS = [deployments_and_failover, garbage_collection, namespace_deletion]
