"""Measures quorumkv, etcd, ZooKeeper and Redis, three nodes each, under the same loads one after the other.

As root on Debian, this installs the peers. If $PEERBENCH names a directory with a program one.sh that
measures the limits of the machine, that runs as well. Results go to the file that is named at the end, one
JSON line for each measurement.
"""

import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path

from measure import fill, load
from runs import Run, choose_programs, count, measure, options
from systems import PEERS, Kvd, install_peers, require_etcd

OPERATIONS = ["put", "get", "get-local"]
CLIENTS = [1, 16, 64, 256]
# Seconds of writes before anything is measured. After them logs are reused, and memory and journals have
# their usual size.
WARM_UP = 10
LIMITS = {"put": "quorum-put", "get": "quorum-get", "get-local": "local-get"}


def peers(run: Run, rounds: int, only_clients: list[int] | None) -> None:
    """Runs each load on all systems back to back, because the machine's speed varies within minutes."""
    install_peers()
    require_etcd()
    loads = [(op, clients) for op in OPERATIONS for clients in only_clients or CLIENTS]
    if not only_clients:
        loads.append(("mixed", 64))
    with contextlib.ExitStack() as up:
        clusters = []
        for system in [Kvd, *PEERS]:
            cluster = up.enter_context(system(run.data))
            fill(cluster)
            load(cluster, "put", CLIENTS[-1], WARM_UP)
            cluster.pause()
            clusters.append(cluster)
        for number in range(rounds):
            for op, clients in loads:
                for cluster in clusters:
                    cluster.resume()
                    run.note("peers", load(cluster, op, clients, run.seconds), round=number)
                    if isinstance(cluster, Kvd) and (op, clients) == ("put", 64):
                        through_all = load(cluster, op, clients, run.seconds, "--spread-writes")
                        run.note("peers", {**through_all, "op": "put-through-all"}, round=number)
                    cluster.pause()
                limit(run, number, op, clients)


def limit(run: Run, number: int, op: str, clients: int) -> None:
    """The machine's limit, as measured by another program."""
    program = os.environ.get("PEERBENCH")
    if not program or op not in LIMITS or clients not in (1, 256):
        return
    command = [str(Path(program) / "one.sh"), "limit", LIMITS[op], str(clients), str(run.seconds)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        print(
            f"bench: no figures of the {LIMITS[op]} limit: {done.stderr.strip() or done.returncode}",
            file=sys.stderr,
        )
        return
    found = json.loads(done.stdout.splitlines()[-1])
    milliseconds = {f"{q}_ms": found[f"{q}_us"] / 1000 for q in ("p50", "p99", "p999")}
    figures = {"ops_per_s": found["ops_per_s"], "server_us": found["server_cpu_us_per_op"], **milliseconds}
    run.note("peers", {"system": "limit", "op": op, "clients": clients, "errors": 0, **figures}, round=number)


def main() -> None:
    parser = options("peers", __doc__)
    parser.add_argument("--rounds", type=count, default=3, help="rounds of all loads (3)")
    parser.add_argument(
        "--clients", type=count, action="append", metavar="N", help="only loads with N clients"
    )
    arguments = choose_programs(parser)
    measure(parser, arguments, [lambda run: peers(run, arguments.rounds, arguments.clients)])


if __name__ == "__main__":
    main()
