"""Compares the speed of two builds: three kvd and their keeperd, and a single keeperd, under the same load in turns.

OLD and NEW are directories with the programs `kvd` and `keeperd`. Prints one JSON line for each load, with the median of the
ratios NEW / OLD of all rounds. Two builds of one source show how far to trust a difference.
"""

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from measure import fill, load
from runs import count
from systems import ROOT, Cluster, Keepers, Kvd

CLIENTS = 256
LOADS = ("put", "get", "get-local")
# The port offset between the two builds. Admin ports are 1000 above the node ports.
APART = 200


def build_of(
    system: type[Kvd] | type[Keepers], programs: Path, number: int, data: str, nodes: int
) -> Cluster:
    """A cluster of one build, which can run beside that of the other."""
    if not (programs / "kvd").is_file() or not (programs / "keeperd").is_file():
        sys.exit(f"bench: {programs} lacks the program kvd or keeperd")
    members = {"programs": programs, "base": system.base + number * APART}
    if issubclass(system, Kvd):
        members["keeper_port"] = system.keeper_port + number * APART
    build: type[Cluster] = type(system.__name__, (system,), members)
    return build(f"{data}/{number}", nodes)


def compare(system: type[Kvd] | type[Keepers], nodes: int, found: argparse.Namespace, data: str) -> None:
    builds = [
        build_of(system, programs.resolve(), number, data, nodes)
        for number, programs in enumerate((found.old, found.new))
    ]
    with builds[0] as old, builds[1] as new:
        for cluster in (old, new):
            fill(cluster)
            load(cluster, "put", CLIENTS, 2 * found.seconds)
            cluster.pause()
        for operation in LOADS:
            rates: list[tuple[float, float]] = []
            costs: list[tuple[float, float]] = []
            for number in range(found.rounds):
                measured = {}
                # Alternate the order, to avoid bias.
                for cluster in (old, new) if number % 2 == 0 else (new, old):
                    cluster.resume()
                    measured[cluster] = load(cluster, operation, found.clients, found.seconds)
                    cluster.pause()
                rates.append((measured[old]["ops_per_s"], measured[new]["ops_per_s"]))
                costs.append((measured[old]["server_us"], measured[new]["server_us"]))
            result = {"system": system.name, "nodes": nodes, "op": operation, "clients": found.clients}
            result["old_ops_per_s"] = round(statistics.median(before for before, _ in rates))
            result["new_ops_per_s"] = round(statistics.median(after for _, after in rates))
            result["ops_ratio"] = round(statistics.median(after / before for before, after in rates), 3)
            result["server_time_ratio"] = round(
                statistics.median(after / before for before, after in costs), 3
            )
            print(json.dumps(result), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="scripts/bench builds",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("old", type=Path, metavar="OLD", help="the directory with the programs of one build")
    parser.add_argument("new", type=Path, metavar="NEW", help="that of the other")
    parser.add_argument("--rounds", type=count, default=5, help="how often each load is repeated (5)")
    parser.add_argument("--seconds", type=count, default=3, help="for each measurement (3)")
    parser.add_argument(
        "--clients", type=count, default=CLIENTS, metavar="N", help=f"clients of each load ({CLIENTS})"
    )
    parser.add_argument("--system", choices=(Kvd.name, Keepers.name), help="only this one")
    arguments = parser.parse_args()
    subprocess.run(
        ["cargo", "build", "--profile=dist", "--locked", "--quiet", "-p", "kvctl", "--bin", "kvctl"],
        cwd=ROOT,
        check=True,
    )
    with tempfile.TemporaryDirectory(prefix="kvd-bench-") as data:
        for system, nodes in ((Kvd, 3), (Keepers, 1)):
            if arguments.system in (None, system.name):
                compare(system, nodes, arguments, data)


if __name__ == "__main__":
    main()
