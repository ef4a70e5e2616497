"""Three members of etcd with Kubernetes' objects and logins are started as kvd, and its snapshot as etcd again."""

from control_plane import ControlPlane
from etcd_members import ALL_KEYS, Gateway, Members
from harness import kubernetes, run, say, started
from kube_api import Json, deployment, named, until
from moving_content import (
    APP,
    ETCD,
    ROOT,
    bring_back,
    check_content,
    content,
    enable_logins,
    etcd_files,
    restore_by_etcd,
    save,
)
from systems import address

MAPS = "/api/v1/namespaces/default/configmaps"
MARK = 50


def member_list(members: Members) -> list[Json]:
    return sorted(Gateway(members.base, ROOT).call("cluster/member/list")["members"], key=lambda one: one["ID"])


def fill(members: Members, plane: ControlPlane) -> None:
    # The reconciler's lease would expire between two comparisons.
    plane.start_api_server("a", [f"http://{address(members.base)}"], "--endpoint-reconciler-type=none")
    api = plane.api("a")
    until("the default namespace exists", lambda: "default" in api.text("GET", "/api/v1/namespaces"))
    for i in range(30):
        api.create(MAPS, {**named(f"map-{i}"), "data": {"number": str(i)}})
    api.patch(f"{MAPS}/map-1", {"data": {"number": "one"}})
    api.delete(f"{MAPS}/map-2")
    api.create("/apis/apps/v1/namespaces/default/deployments", deployment("web", 3))
    api.create("/api/v1/namespaces/default/events", {**named("leased"), "involvedObject": {"namespace": "default"}})
    plane.kill("a")
    Gateway(members.base).call("kv/compaction", revision=MARK)
    enable_logins(Gateway(members.base))


def main(data: str) -> None:
    members, back = started(Members(data, "there", 27100, 3)), started(Members(data, "back", 27110, 3))
    first, _, last = members.ports()
    members.start_as(ETCD, "--snapshot-count=100")
    fill(members, started(ControlPlane(data, kubernetes())))
    listed = member_list(members)
    # One member misses a write, so its data must not win.
    leader = Gateway(first, ROOT).call("maintenance/status")["leader"]
    lagging = next(int(member["name"][1:]) for member in listed if member["ID"] != leader)
    members.kill(str(lagging))
    current = last if lagging == first else first
    Gateway(current, APP).call("kv/put", key="a/late", value="1")
    expected = content(current, MARK)
    for name in list(members.processes):
        members.kill(name)
    before = etcd_files(members)
    say(f"etcd has {len(expected['keys'])} keys at revision {expected['revision']}")

    members.start_as(members.kvd, "--snapshot-count=100")
    until("kvd has etcd's members", lambda: member_list(members) == listed)
    check_content(members, MARK, expected)
    say("kvd has the same")
    for port in members.ports():
        app = Gateway(port, APP)
        app.call("kv/put", key=f"a/{port}", value="2", lease=app.call("lease/grant", TTL=3000)["ID"])
    Gateway(last, APP).call("kv/deleterange", key="a/late")
    expected = content(last, MARK)
    members.stop()
    members.start_as(members.kvd)
    check_content(members, MARK, expected)
    restore_by_etcd(save(members, "snapshot.db"), back)
    members.stop()
    bring_back(members)
    assert etcd_files(members) == before

    back.start_as(ETCD)
    check_content(back, MARK, expected)
    say("etcd has kvd's writes")

    members.nodes, headers = 1, []
    for _ in range(2):
        members.start_as(members.kvd, "--force-new-cluster")
        alone = Gateway(first, ROOT).call("kv/range", **ALL_KEYS)
        assert alone["kvs"] == expected["keys"] and len(member_list(members)) == 1
        headers.append((alone["header"]["cluster_id"], alone["header"]["revision"]))
        members.stop()
    assert headers[0] == headers[1], "the flag has made a second cluster"


run(main)
