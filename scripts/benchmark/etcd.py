"""Measures etcd's gRPC API on kvd and on etcd, three nodes each, with the same load generator.

Prints a table with the ratios, and whether they reach the floors and goals. Exits with status 1 if a
measurement fails, for example because a page of a list is wrong. etcd must be installed.
"""

import argparse
import json
import subprocess
import sys
import time
import urllib.request

from api import Row, show
from measure import Watch
from runs import choose_programs, count, new_parser, scratch
from systems import Etcd, KvdWithEtcdApi, require_etcd

Store = KvdWithEtcdApi | Etcd
Figures = dict[str, float]

LOADS = ("put", "txn", "get", "list", "failover")
# The clients' timeout while leaders are killed. etcd elects another one within two seconds.
FAILOVER_TIMEOUT = "3s"
# The requests go to this machine, whatever proxy the environment names.
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def addresses(cluster: Store) -> list[str]:
    return [url.removeprefix("http://") for url in cluster.urls()]


def bench_command(cluster: Store, name: str, *options: object, timeout: str = "60s") -> list[str]:
    options += ("--etcd", ",".join(addresses(cluster)), "--timeout", timeout, "-o", "json")
    return [str(cluster.kvctl_program), "bench", "etcd", name, *map(str, options)]


def command(cluster: Store, name: str, sizes: argparse.Namespace, timeout: str) -> list[str]:
    options = ["--clients", sizes.clients, "--seconds", sizes.seconds, "--value-size", sizes.value_size]
    if name == "list":
        options += ["--keys", sizes.keys, "--page", sizes.page, "--rate", sizes.rate]
    return bench_command(cluster, name, *options, timeout=timeout)


def run_load(cluster: Store, arguments: list[str], seconds: int) -> Figures:
    """kvctl's figures. A rate also has an operation's processor time on all nodes, and its written bytes on one."""
    watch = Watch(cluster.servers())
    watch.start()
    done = subprocess.run(arguments, stdout=subprocess.PIPE, text=True, check=False)
    ended = time.monotonic()
    watch.ended.set()
    if done.returncode != 0:
        sys.exit(f"bench: {' '.join(arguments)} failed on {cluster.name}")
    figures: Figures = json.loads(done.stdout)
    if (used := watch.between(ended - seconds, ended)) and figures.get("ops_per_s"):
        operations = used["at"] * figures["ops_per_s"]
        figures["server_us"] = round(1e6 * used["cpu"] / operations, 1)
        figures["node_disk_bytes"] = round(used["disk"] / operations / cluster.nodes)
        figures["memory_mib"] = round(used["memory"] / 2**20)
    return figures


def leader(cluster: Store, candidates: list[int]) -> int:
    """Waits until one of these nodes says that it leads, and returns its index."""
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        for node in candidates:
            try:
                with HTTP.open(f"{cluster.urls()[node]}/v3/maintenance/status", b"{}", 5) as response:
                    status = json.load(response)
            except OSError:
                continue
            if status.get("leader") == status["header"]["member_id"]:
                return node
        time.sleep(0.05)
    sys.exit(f"bench: {cluster.name} has no leader")


def kill_leaders(cluster: Store, sizes: argparse.Namespace) -> Figures:
    """Kills the leader repeatedly, and restarts it when another node leads."""
    nodes = list(range(cluster.nodes))
    arguments = command(cluster, "failover", sizes, FAILOVER_TIMEOUT)
    with subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as kvctl:
        assert kvctl.stdin
        assert kvctl.stdout
        for _ in range(sizes.kills):
            victim = leader(cluster, nodes)
            print(addresses(cluster)[victim], file=kvctl.stdin, flush=True)
            if not kvctl.stdout.readline():
                break
            port = cluster.ports()[victim]
            cluster.kill(str(port))
            leader(cluster, [node for node in nodes if node != victim])
            cluster.start_node(port)
        result, _ = kvctl.communicate()
    if kvctl.returncode != 0:
        sys.exit(f"bench: failover failed on {cluster.name}")
    figures: Figures = json.loads(result)
    return figures


def measure(system: type[Store], name: str, data: str, sizes: argparse.Namespace) -> Figures:
    """Runs one load on a new cluster. Only this system runs meanwhile."""
    with system(data) as cluster:
        leader(cluster, list(range(cluster.nodes)))
        if name == "failover":
            figures = kill_leaders(cluster, sizes)
        else:
            figures = run_load(cluster, command(cluster, name, sizes, "60s"), sizes.seconds)
    print(f"{name} on {cluster.name}: {json.dumps(figures)}", file=sys.stderr)
    return figures


def speeds(results: dict[str, Figures]) -> Figures:
    """One figure for each load, of which more is better."""
    return {
        name: 60_000 / figures["median_ms"] if name == "list" else figures["ops_per_s"]
        for name, figures in results.items()
        if name != "failover"
    }


def show_costs(name: str, kvd: Figures, etcd: Figures) -> None:
    print(f"\n| For each {name} | kvd | etcd |\n|---|---:|---:|")
    for member, title in (
        ("server_us", "µs of processor time on all nodes"),
        ("node_disk_bytes", "bytes written on one node"),
        ("p99_ms", "ms, 99th percentile"),
    ):
        print(f"| {title} | {kvd[member]:,.0f} | {etcd[member]:,.0f} |")


def show_failovers(kvd: Figures, etcd: Figures) -> None:
    print(f"\n| While the leader is killed {kvd['kills']:.0f} times | kvd | etcd |\n|---|---:|---:|")
    for member, title in (
        ("succeeded", "answered requests"),
        ("failed_at_survivors", "failed requests at the surviving nodes (floor: 0)"),
        ("failed_at_victims", "failed requests on connections to the killed node"),
        ("median_pause_ms", "ms without any answer, median of the kills"),
        ("max_pause_ms", "the same, maximum"),
    ):
        print(f"| {title} | {kvd[member]:,.0f} | {etcd[member]:,.0f} |")


def main() -> None:
    parser = new_parser("etcd", __doc__)
    parser.add_argument("--only", choices=LOADS, action="append", help="run this load; can be repeated (all)")
    parser.add_argument("--clients", type=count, default=256, metavar="N", help="for the rates (256)")
    parser.add_argument("--value-size", type=count, default=256, metavar="B", help="in bytes (256)")
    parser.add_argument("--keys", type=count, default=100_000, metavar="N", help="in a list (100000)")
    parser.add_argument("--page", type=count, default=500, metavar="N", help="keys in a page (500)")
    parser.add_argument("--rate", type=count, default=1000, metavar="N", help="puts per second during lists (1000)")
    parser.add_argument("--kills", type=count, default=20, metavar="N", help="of the leader (20)")
    sizes = choose_programs(parser)
    require_etcd()
    kvd, etcd = {}, {}
    with scratch() as data:
        for name in sizes.only or LOADS:
            kvd[name], etcd[name] = measure(KvdWithEtcdApi, name, data, sizes), measure(Etcd, name, data, sizes)
    rows = [
        Row("put", f"puts per second, {sizes.clients:,} clients", 3, 6),
        Row("txn", f"Kubernetes' transactions per second, {sizes.clients:,} clients", 3, 6),
        Row("get", f"linearizable gets per second, {sizes.clients:,} clients", 3, 8),
        Row("list", f"lists of {sizes.keys:,} keys per minute, in pages of {sizes.page:,}, under writes", 1, 3),
    ]
    if rows := [row for row in rows if row.load in kvd]:
        show(rows, speeds(kvd), speeds(etcd))
    for name in ("put", "txn"):
        if name in kvd:
            show_costs(name, kvd[name], etcd[name])
    if "failover" in kvd:
        show_failovers(kvd["failover"], etcd["failover"])


if __name__ == "__main__":
    main()
