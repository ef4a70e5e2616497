"""Measures how the costs of quorumkv grow, and the cost of restarts and restores.

  nodes clients values    what one more node, client or byte costs
  keys                    much data with little memory, beside etcd
  restart                 starting again with many keys
  restore                 restoring a replica under load

`keys` must run as root: it installs Debian's etcd, and caps memory by control groups. Results go to the file
that is named at the end, one JSON line for each measurement.
"""

import shutil
import signal
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path

from measure import fill, load
from runs import Run, choose_programs, measure, options
from systems import Etcd, Kvd, address, require_etcd


def nodes(run: Run) -> None:
    """More nodes on the same machine."""
    for count in (3, 5, 7, 9):
        with Kvd(run.data, count) as cluster:
            fill(cluster)
            for op, clients in (("put", 1), ("get", 1), ("put", 256), ("get", 256)):
                run.note("nodes", load(cluster, op, clients, run.seconds), nodes=count)


def clients(run: Run) -> None:
    """More clients at once."""
    with Kvd(run.data) as cluster:
        fill(cluster)
        for op in ("put", "get"):
            for count in (1, 4, 16, 64, 256, 1024):
                run.note("clients", load(cluster, op, count, run.seconds))


def values(run: Run) -> None:
    """Longer values."""
    with Kvd(run.data) as cluster:
        for size in (16, 256, 4 << 10, 64 << 10, 1 << 20):
            workload = ["--value-size", str(size), "--keys", str(min(10_000, (256 << 20) // size))]
            fill(cluster, *workload)
            for op in ("put", "get"):
                run.note("values", load(cluster, op, 16, run.seconds, *workload), value_size=size)


# Memory of one node, in bytes, page cache included: far less than the keys take. etcd needs all of its
# keys in memory.
CAP = 192 << 20


def keys(run: Run) -> None:
    """More keys than fit into memory, and etcd with as many."""
    require_etcd()
    for count in (10_000, 100_000, 1_000_000, 10_000_000):
        workload = ["--keys", str(count)]
        cluster = Capped(run.data)
        with cluster:
            fill(cluster, *workload)
            for op in ("put", "get", "get-local"):
                result = load(cluster, op, 64, 3 * run.seconds, *workload)
                run.note("keys", result, keys=count, capped_mib=cluster.capped_mib)
    with Etcd(run.data) as etcd:
        workload = ["--keys", "1000000"]
        fill(etcd, *workload)
        for op in ("put", "get"):
            run.note("keys", load(etcd, op, 64, 3 * run.seconds, *workload), keys=1_000_000)


class Capped(Kvd):
    """Nodes that have little memory, each in a control group of its own."""

    capped_mib = CAP >> 20

    def start_node(self, port: int, wrapper: Sequence[str] = ()) -> None:
        group = groups() / f"kvd-bench-{port}"
        group.mkdir(exist_ok=True)
        if (group / "memory.max").exists():
            (group / "memory.max").write_text(str(CAP))
        else:
            (group / "memory.limit_in_bytes").write_text(str(CAP))
        enter = ["sh", "-c", f'echo $$ >"{group}/cgroup.procs" && exec "$@"', "-"]
        super().start_node(port, enter)

    def __exit__(self, *of: object) -> None:
        super().__exit__(*of)
        for port in self.ports():
            (groups() / f"kvd-bench-{port}").rmdir()


def groups() -> Path:
    """The directory of the memory control groups."""
    version_1 = Path("/sys/fs/cgroup/memory")
    if version_1.exists():
        return version_1
    (version_1.parent / "cgroup.subtree_control").write_text("+memory")
    return version_1.parent


def restart(run: Run) -> None:
    """How long a node with many keys takes to become healthy, after it was stopped or killed."""
    workload = ["--keys", "1000000"]
    with Kvd(run.data) as cluster:
        fill(cluster, *workload)
        port = cluster.ports()[-1]
        for how in (signal.SIGTERM, signal.SIGKILL):
            # Startup time depends on the most recent writes.
            load(cluster, "put", 64, run.seconds, *workload)
            process = cluster.processes[str(port)]
            process.send_signal(how)
            process.wait()
            begun = time.monotonic()
            cluster.start_node(port)
            cluster.wait_until_well()
            run.note(
                "restart", {"how": how.name, "keys": 1_000_000, "seconds": round(time.monotonic() - begun, 2)}
            )


def restore(run: Run) -> None:
    """What a replica that is being restored from nothing costs the others' clients."""
    workload = ["--keys", "300000"]
    with Kvd(run.data) as cluster:
        fill(cluster, *workload)
        for op in ("put", "get"):
            whole = load(cluster, op, 64, 2 * run.seconds, *workload)
            for _ in range(RESTORED):
                port = follower(cluster)
                process = cluster.processes[str(port)]
                process.kill()
                process.wait()
                shutil.rmtree(cluster.directory / str(port))
                begun = time.monotonic()
                cluster.start_node(port)
                well = Wait(cluster, begun)
                result = load(cluster, op, 64, 2 * run.seconds, *workload, fails_quietly=True)
                well.join()
                before, whole = whole, load(cluster, op, 64, 2 * run.seconds, *workload)
                beside = {
                    "before": before["ops_per_s"],
                    "after": whole["ops_per_s"],
                    "before_p99_ms": before["p99_ms"],
                }
                run.note("restore", result, **beside, seconds_to_restore=well.seconds)


# Restorations for each operation. The speed of the machine changes within seconds, and with it every ratio.
RESTORED = 5


class Wait(threading.Thread):
    """Waits until a cluster is healthy."""

    def __init__(self, cluster: Kvd, begun: float) -> None:
        super().__init__(daemon=True)
        self.cluster, self.begun = cluster, begun
        self.seconds: float | None = None
        self.start()

    def run(self) -> None:
        time.sleep(1)
        self.cluster.wait_until_well(300)
        self.seconds = round(time.monotonic() - self.begun, 1)


def follower(cluster: Kvd) -> int:
    """The port of a node that does not lead."""
    leader = cluster.kvctl("leader").stdout
    for port in cluster.ports():
        if address(port) not in leader:
            return port
    sys.exit(f"bench: there is no follower beside {leader}")


PARTS = {
    "nodes": nodes,
    "clients": clients,
    "values": values,
    "keys": keys,
    "restart": restart,
    "restore": restore,
}


def main() -> None:
    parser = options("growth", __doc__)
    parser.add_argument("--only", choices=PARTS, action="append", help="only this part")
    parser.add_argument("--plot", help="where to draw how costs grow, as SVG")
    arguments = choose_programs(parser)
    measure(parser, arguments, [PARTS[part] for part in arguments.only or PARTS])


if __name__ == "__main__":
    main()
