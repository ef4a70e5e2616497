"""Measures sequeld with PostgreSQL: updates and reads of one row by its key, pgbench's default script, and the replay rate after a restart.

One server stands beside the same PostgreSQL used directly, and three servers with a PostgreSQL each beside one with two synchronous
standbys (`remote_apply`). All have PostgreSQL's defaults, with the load of pgbench, in turns. Prints one JSON line for each measurement,
and the medians as ratios at the end.

It needs Debian's package postgresql-15.
"""

import argparse
import json
import os
import pwd
import shutil
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from runs import choose_programs, count, new_parser, scratch
from systems import HOST, Cluster, address

BINARIES = next(iter(sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True)), Path("/missing"))
ROWS = 10_000
SCRIPTS = {
    "update": f"\\set id random(1, {ROWS})\nUPDATE rows SET n = n + 1 WHERE id = :id;\n",
    "read": f"\\set id random(1, {ROWS})\nSELECT n FROM rows WHERE id = :id;\n",
}
# Its transactions are held open. It runs with pgbench's default protocol, at scale 1.
DEFAULT_SCRIPT = "tpcb-like"
DEFAULT_SCRIPT_CLIENTS = 8
# The updates, with the clients spread over three servers on consecutive ports.
SPREAD = "update at all three"
TABLE = (
    "CREATE TABLE rows (id int PRIMARY KEY, n int)",
    f"INSERT INTO rows SELECT i, 0 FROM generate_series(1, {ROWS}) i ORDER BY i",
)


class Databases(Cluster):
    """PostgreSQL servers, and sequeld with a keeper in front of as many as have one."""

    name = "databases"
    base = 26900
    keeper_port = 26990

    def as_postgres(self, *command: str | Path) -> list[str | Path]:
        """PostgreSQL refuses to run as root."""
        user = (
            ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"] if os.geteuid() == 0 else []
        )
        return [*user, *command]

    def folder(self, port: int) -> Path:
        path = self.directory / str(port)
        path.mkdir()
        if os.geteuid() == 0:
            account = pwd.getpwnam("postgres")
            os.chown(path, account.pw_uid, account.pw_gid)
        return path

    def postgres(self, port: int, *settings: str) -> None:
        """Starts a server, with an empty database or the one that is there."""
        data = self.directory / str(port) / "data"
        if not data.exists():
            self.folder(port)
            arguments: list[str | Path] = [
                "--auth=trust",
                "--username=postgres",
                "--locale=C",
                "--encoding=UTF8",
                "-D",
                data,
            ]
            subprocess.run(
                self.as_postgres(BINARIES / "initdb", *arguments), check=True, stdout=subprocess.DEVNULL
            )
        command: list[str | Path] = [BINARIES / "postgres", "-D", data, "-k", data.parent, "-p", str(port)]
        for setting in ("max_connections=200", *settings):
            command += ["-c", setting]
        self.run(f"postgres-{port}", self.as_postgres(*command))
        while (
            subprocess.run(
                [BINARIES / "pg_isready", "-q", "-h", HOST, "-p", str(port)], check=False
            ).returncode
            != 0
        ):
            time.sleep(0.1)

    def standby(self, port: int, of: int) -> None:
        data = self.folder(port) / "data"
        copy: list[str | Path] = [
            "-h",
            HOST,
            "-p",
            str(of),
            "-U",
            "postgres",
            "-D",
            data,
            "-R",
            "-X",
            "stream",
        ]
        subprocess.run(self.as_postgres(BINARIES / "pg_basebackup", *copy), check=True)
        self.postgres(port, f"primary_conninfo=host={HOST} port={of} user=postgres application_name=s{port}")

    def sequeld(self, port: int, postgres: int, log: str, programs: Path | None = None) -> None:
        program = (programs or self.programs) / "sequeld"
        command = [str(program), "--port", str(port), "--name", str(port), "--max-connections=150"]
        command += ["--zookeeper", f"{address(self.keeper_port)}/{log}"]
        # On the machine of its database, a server connects by a socket.
        socket = str(self.directory / str(postgres)).replace("/", "%2F")
        command += ["--database", f"postgres://postgres@{socket}:{postgres}/{log}"]
        self.run(f"sequeld-{port}", command)

    def wait_for(self, port: int) -> None:
        """Waits until it serves clients."""
        path = self.directory / f"sequeld-{port}.log"
        while b"listening on" not in path.read_bytes():
            if self.processes[f"sequeld-{port}"].poll() is not None:
                sys.exit(f"bench: sequeld has ended:\n{path.read_text()}")
            time.sleep(0.02)

    def start(self) -> None:
        pass


def sql(port: int, database: str, *statements: str) -> None:
    command: list[str | Path] = [
        BINARIES / "psql",
        "-q",
        "-v",
        "ON_ERROR_STOP=1",
        "-h",
        HOST,
        "-p",
        str(port),
        "-U",
        "postgres",
        database,
    ]
    for statement in statements:
        command += ["-c", statement]
    subprocess.run(command, check=True)


def pgbench(port: int, database: str, *options: str | Path) -> str:
    command: list[str | Path] = [BINARIES / "pgbench", "-h", HOST, "-p", str(port), "-U", "postgres", *options, database]
    output = subprocess.run(command, check=False, capture_output=True, text=True)
    if output.returncode != 0 or "aborted" in output.stderr:
        sys.exit(f"bench: {output.stderr}")
    return output.stdout


def load_options(name: str, arguments: argparse.Namespace, data: str) -> list[str | Path]:
    if name == DEFAULT_SCRIPT:
        return ["-c", str(DEFAULT_SCRIPT_CLIENTS)]
    name, clients = ("update", max(arguments.clients // 3, 1)) if name == SPREAD else (name, arguments.clients)
    script = Path(data) / f"{name}.sql"
    script.write_text(SCRIPTS[name])
    return ["-n", "-f", script, "-M", arguments.mode, "-c", str(clients)]


def rate(name: str, port: int, database: str, options: list[str | Path]) -> float:
    ports = range(port, port + (3 if name == SPREAD else 1))
    with ThreadPoolExecutor(len(ports)) as pool:
        outputs = pool.map(lambda own: pgbench(own, database, *options), ports)
    return sum(float(output.split("tps = ")[1].split()[0]) for output in outputs)


def compare(part: str, sides: dict[str, tuple[int, str]], names: list[str], arguments: argparse.Namespace, data: str) -> None:
    """Prints the transactions a second of two sides, each a port and a database, and the ratio of the first to the second."""
    for name in names:
        options = [*load_options(name, arguments, data), "-j", "2", "-T", str(arguments.seconds)]
        ratios = []
        for _ in range(arguments.rounds):
            rates = {side: rate(name, *place, options) for side, place in sides.items()}
            ours, other = rates.values()
            ratios.append(ours / other)
            print(json.dumps({"part": part, "what": name} | {side: round(own) for side, own in rates.items()}), flush=True)
        mode = "simple" if name == DEFAULT_SCRIPT else arguments.mode
        print(json.dumps({"part": part, "what": name, "mode": mode, "ratio": round(statistics.median(ratios), 2)}), flush=True)


def one_server(arguments: argparse.Namespace, data: str) -> None:
    with Databases(data) as systems:
        systems.run_keeper()
        systems.postgres(26901)
        for database in ("one", "direct"):
            sql(26901, "postgres", f"CREATE DATABASE {database}")
        systems.sequeld(26911, 26901, "one")
        systems.wait_for(26911)
        sql(26911, "one", *TABLE)
        sql(26901, "direct", *TABLE)
        sides = {"sequeld": (26911, "one"), "postgresql": (26901, "direct")}
        compare("one server", sides, ["update", "read"], arguments, data)


def two_builds(arguments: argparse.Namespace, data: str) -> None:
    """Three servers of each build, with the same PostgreSQL servers and the same keeper."""
    with Databases(data) as systems:
        systems.run_keeper()
        for port in (26901, 26902, 26903):
            systems.postgres(port)
            for offset, log, programs in ((10, "after", None), (20, "before", arguments.before)):
                sql(port, "postgres", f"CREATE DATABASE {log}")
                systems.sequeld(port + offset, port, log, programs)
                systems.wait_for(port + offset)
        sides = {"sequeld": (26911, "after"), "before": (26921, "before")}
        for port, database in sides.values():
            sql(port, database, *TABLE)
            pgbench(port, database, "-i")
        compare("two builds", sides, ["update", SPREAD, DEFAULT_SCRIPT, "read"], arguments, data)


def three_servers(arguments: argparse.Namespace, data: str) -> None:
    with Databases(data) as systems:
        systems.run_keeper()
        for port in (26901, 26902, 26903):
            systems.postgres(port)
            sql(port, "postgres", "CREATE DATABASE three")
            systems.sequeld(port + 10, port, "three")
            systems.wait_for(port + 10)
        names = "s26905, s26906"
        systems.postgres(26904, f"synchronous_standby_names=2 ({names})", "synchronous_commit=local")
        for port in (26905, 26906):
            systems.standby(port, 26904)
        sql(
            26904,
            "postgres",
            "CREATE DATABASE direct",
            "ALTER DATABASE direct SET synchronous_commit = remote_apply",
        )
        sql(26904, "direct", *TABLE)
        sql(26911, "three", *TABLE)
        sides = {"sequeld": (26911, "three"), "postgresql": (26904, "direct")}
        for place in sides.values():
            pgbench(*place, "-i")
        compare("three servers", sides, ["update", DEFAULT_SCRIPT], arguments, data)
        replay(systems, arguments, data)


def replay(systems: Databases, arguments: argparse.Namespace, data: str) -> None:
    """The replay rate of a server that restarts with a backlog of updates."""
    stopped = systems.processes.pop("sequeld-26913")
    stopped.kill()
    stopped.wait()
    script = Path(data) / "many.sql"
    script.write_text(SCRIPTS["update"])
    each = 400
    pgbench(26911, "three", "-n", "-f", script, "-c", "64", "-t", str(each))
    (systems.directory / "sequeld-26913.log").unlink()
    begin = time.monotonic()
    systems.sequeld(26913, 26903, "three")
    systems.wait_for(26913)
    took = time.monotonic() - begin
    print(json.dumps({"part": "replay", "requests": 64 * each, "per_s": round(64 * each / took)}), flush=True)


def main() -> None:
    parser = new_parser("databases", __doc__)
    parser.add_argument("--rounds", type=count, default=3, help="how often each is measured, in turns (3)")
    parser.add_argument("--clients", type=count, default=64, help="of pgbench (64)")
    parser.add_argument(
        "--mode", choices=["simple", "extended", "prepared"], default="prepared", help="pgbench -M (prepared)"
    )
    parser.add_argument("--before", type=Path, metavar="DIR", help="compare with the sequeld in DIR, instead of PostgreSQL")
    arguments = choose_programs(parser, ["sequeld", "keeperd"])
    if arguments.before and not (arguments.before / "sequeld").is_file():
        parser.error(f"{arguments.before} lacks sequeld")
    if not (BINARIES / "initdb").exists() or not shutil.which("setpriv"):
        sys.exit("bench: install Debian's package postgresql-15")
    with scratch() as data:
        # PostgreSQL's own user has to get to its data.
        Path(data).chmod(0o755)
        for part in [two_builds] if arguments.before else [one_server, three_servers]:
            part(arguments, data)


if __name__ == "__main__":
    main()
