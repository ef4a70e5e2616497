"""The systems that are measured: clusters of kvd and its peers on this machine, with default durability."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Self

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "dist"
HOST = "127.0.0.1"
QUORUM = "examples/quorum"
# The requests go to this machine, whatever proxy the environment names.
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
# The admin port of a node is this far above its own.
ADMIN = 1000
Command = Sequence[str | Path]


def address(port: int) -> str:
    return f"{HOST}:{port}"


class Cluster:
    """Processes that belong together, with their data in one directory."""

    name = "?"
    base = 0
    keeper_port = 0
    stop_signal = signal.SIGTERM
    programs = TARGET
    # The load generator, which is the same for all builds that are compared.
    kvctl_program = TARGET / "kvctl"

    def __init__(self, data: str, nodes: int = 3) -> None:
        self.directory = Path(data) / self.name
        self.nodes = nodes
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True)
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes.values():
            process.send_signal(self.stop_signal)
            # It may be paused.
            process.send_signal(signal.SIGCONT)
        for process in self.processes.values():
            try:
                process.wait(20)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        shutil.rmtree(self.directory, ignore_errors=True)

    def start(self) -> None:
        raise NotImplementedError

    def run(self, name: str, command: Command) -> None:
        with open(self.directory / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def run_keeper(self, *flags: str) -> None:
        """Starts a single keeperd for the other processes."""
        port, data = str(self.keeper_port), self.directory / "keeper"
        self.run("keeper", [self.programs / "keeperd", "--port", port, "--data-dir", data, *flags])

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def check_running(self) -> None:
        for name, process in list(self.processes.items()):
            if process.poll() is not None and self.processes.get(name) is process:
                raise ChildProcessError(f"{self.name}: {name} has exited with status {process.returncode}")

    def ports(self) -> range:
        return range(self.base, self.base + self.nodes)

    def endpoints(self) -> str:
        return ",".join(address(port) for port in self.ports())

    def wait_for_ports(self) -> None:
        deadline = time.monotonic() + 60
        for port in self.ports():
            while True:
                try:
                    socket.create_connection((HOST, port), 1).close()
                    break
                except OSError:
                    if time.monotonic() > deadline:
                        sys.exit(f"bench: {self.name} does not listen on port {port}; see {self.directory}")
                    time.sleep(0.2)

    def servers(self) -> list[int]:
        """The processes that count as its own."""
        return [process.pid for name, process in self.processes.items() if name != "keeper"]

    def pause(self) -> None:
        """Called while others are measured. A system that is idle without clients keeps running."""

    def resume(self) -> None:
        """This is measured next."""

    def load_arguments(self) -> list[str]:
        """The arguments that point kvctl bench at this system."""
        return ["--only-compared", "--compare", f"{self.name}={self.endpoints()}"]


class Kvd(Cluster):
    name = "kvd"
    base = 26100
    keeper_port = 26190

    def start(self) -> None:
        self.run_keeper(*self.keeper_flags())
        for port in self.ports():
            self.start_node(port)
        self.wait_until_well()

    def start_node(self, port: int, wrapper: Sequence[str] = ()) -> None:
        command = [str(self.programs / "kvd"), "--port", str(port), *self.coordination_flags()]
        command += ["--data-dir", str(self.directory / str(port)), "--cluster-size", str(self.nodes)]
        self.run(str(port), [*wrapper, *command, *self.node_flags(port)])

    def coordination_flags(self) -> list[str]:
        return ["--zookeeper", address(self.keeper_port)]

    def keeper_flags(self) -> list[str]:
        return []

    def node_flags(self, port: int) -> list[str]:
        return []

    def kvctl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command: list[str | Path] = [self.kvctl_program, "-e", self.endpoints(), *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def kvctl_output(self, *arguments: str) -> str:
        """Ends the run if the command fails."""
        done = self.kvctl(*arguments)
        if done.returncode != 0:
            sys.exit(f"bench: kvctl {' '.join(arguments)}: {done.stdout}{done.stderr}")
        return done.stdout

    def wait_until_well(self, seconds: float = 60) -> None:
        deadline = time.monotonic() + seconds
        while (status := self.kvctl("status")).returncode != 0:
            if time.monotonic() > deadline:
                sys.exit(f"bench: the cluster is not well: {status.stdout}{status.stderr}")
            time.sleep(0.05)

    def pause(self) -> None:
        """Pauses the nodes, which would otherwise scrub their disks."""
        self.signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.signal(signal.SIGCONT)
        self.wait_until_well()

    def signal(self, which: signal.Signals) -> None:
        for process in self.processes.values():
            process.send_signal(which)

    def load_arguments(self) -> list[str]:
        return ["-e", self.endpoints()]


class KvdWithEtcdApi(Kvd):
    """Each node serves etcd's API too."""

    def urls(self) -> list[str]:
        return [f"http://{address(port + 50)}" for port in self.ports()]

    def node_flags(self, port: int) -> list[str]:
        return ["--etcd-listen", str(port + 50)]


class Keepers(Cluster):
    """An ensemble of keeperd."""

    name = "keeperd"
    base = 26500

    def start(self) -> None:
        for port in self.ports():
            self.start_server(port)
        self.leader()

    def start_server(self, port: int) -> None:
        command: list[str | Path] = [self.programs / "keeperd", "--data-dir", self.directory / str(port)]
        command += ["--max-client-cnxns", "0"]
        if self.nodes == 1:
            command += ["--port", str(port)]
        else:
            ports = enumerate(self.ports(), 1)
            servers = " ".join(f"server.{i}={HOST}:{each + 40}:1;{each}" for i, each in ports)
            command += ["--id", str(port - self.base + 1), "--servers", servers]
        self.run(str(port), command)

    def leader(self, seconds: float = 60) -> int:
        """Waits until all serve; returns the port of the leader."""
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            modes = {port: self.mode(port) for port in self.ports()}
            if set(modes.values()) <= {"leader", "follower", "standalone"}:
                return next(port for port, mode in modes.items() if mode != "follower")
            time.sleep(0.02)
        sys.exit(f"bench: not all keepers serve: {modes}; see {self.directory}")

    def mode(self, port: int) -> str:
        try:
            with socket.create_connection((HOST, port), 1) as stream:
                stream.sendall(b"srvr")
                lines = stream.makefile().read().splitlines()
        except OSError:
            return ""
        return next((line.removeprefix("Mode: ") for line in lines if line.startswith("Mode: ")), "")

    def load_arguments(self) -> list[str]:
        """It speaks ZooKeeper's protocol."""
        return ["--only-compared", "--compare", f"{ZooKeeper.name}={self.endpoints()}"]


class Brokers(Cluster):
    """A cluster of brokerd, with one keeperd for its registry."""

    name = "brokerd"
    base = 26600
    keeper_port = 26690

    def start(self) -> None:
        self.run_keeper()
        for number, port in enumerate(self.ports(), 1):
            command: list[str | Path] = [self.programs / "brokerd", "--id", str(number), "--port", str(port)]
            command += ["--peer-port", str(port + 40), "--zookeeper", address(self.keeper_port)]
            command += ["--cluster-size", str(self.nodes), "--data-dir", self.directory / str(port)]
            self.run(str(port), command)
        self.wait_for_ports()


class Quorum(Cluster):
    """Logs and nothing else: `libs/replication/wal/examples/quorum.rs`."""

    name = "quorum"
    base = 26800

    def start(self) -> None:
        first, *others = self.ports()
        for port in (*others, first):
            command: list[str | Path] = [self.programs / QUORUM, "serve", str(port), self.directory / str(port)]
            if port == first:
                command += map(str, others)
            self.run(str(port), command)
        self.wait_for_ports()

    def send(self, batch_bytes: int, batches: int) -> float:
        """The seconds that it takes."""
        command = [str(self.programs / QUORUM), "send", str(self.base), str(batch_bytes), str(batches)]
        return float(subprocess.run(command, check=True, capture_output=True, text=True).stdout)


class Etcd(Cluster):
    name = "etcd"
    base = 26200
    # A leader that is stopped gracefully waits seconds for a successor.
    stop_signal = signal.SIGKILL

    def urls(self) -> list[str]:
        return [f"http://{address(port)}" for port in self.ports()]

    def start(self) -> None:
        for port in self.ports():
            self.start_node(port)
        self.wait_until_well()

    def wait_until_well(self, seconds: float = 60) -> None:
        """Until each member has served a linearizable read."""
        deadline, waiting = time.monotonic() + seconds, self.urls()
        while waiting:
            try:
                HTTP.open(f"{waiting[-1]}/v3/kv/range", b'{"key": "YQ=="}', 1).close()
                waiting.pop()
            except OSError as error:
                self.check_running()
                if time.monotonic() > deadline:
                    sys.exit(f"bench: {self.name} does not serve at {waiting[-1]}: {error}")
                time.sleep(0.02)

    def program(self, port: int) -> Command:
        return ["etcd"]

    def start_node(self, port: int) -> None:
        def peer(port: int) -> str:
            return f"http://{address(port + 50)}"

        members = ",".join(f"n{each}={peer(each)}" for each in self.ports())
        client = f"http://{address(port)}"
        command = [*self.program(port), "--name", f"n{port}", "--data-dir", self.directory / str(port)]
        command += ["--log-level", "warn", "--listen-client-urls", client, "--advertise-client-urls", client]
        command += ["--listen-peer-urls", peer(port), "--initial-advertise-peer-urls", peer(port)]
        command += ["--initial-cluster", members, "--initial-cluster-state", "new"]
        # Puts of long values reach the default of 2 GiB within a measurement.
        command += ["--quota-backend-bytes", str(8 * 2**30)]
        self.run(str(port), command)


class KvdAsEtcd(Etcd):
    """`kvd etcd` with the same flags, so with its own keepers and with history."""

    name = "kvd"
    base = Kvd.base

    def program(self, port: int) -> Command:
        # Kubernetes chooses its requests by the version.
        variables = [f"KVD_ADMIN_PORT={port + ADMIN}", f"KVD_ETCD_VERSION={etcd_version()}"]
        return ["env", *variables, self.programs / "kvd", "etcd"]

    def load_arguments(self) -> list[str]:
        """The peer port is the native port."""
        return ["-e", ",".join(address(port + 50) for port in self.ports())]


class ZooKeeper(Cluster):
    name = "zookeeper"
    base = 26300
    java_options: Sequence[str] = ("-Xmx512m",)

    def start(self) -> None:
        java = "/usr/share/java"
        ensemble = [f"server.{i}={HOST}:{port + 40}:{port + 60}" for i, port in enumerate(self.ports(), 1)]
        for i, port in enumerate(self.ports(), 1):
            home = self.directory / str(port)
            (home / "data").mkdir(parents=True)
            (home / "data/myid").write_text(f"{i}\n")
            settings = [
                "tickTime=2000",
                "initLimit=10",
                "syncLimit=5",
                f"dataDir={home}/data",
                "maxClientCnxns=0",
            ]
            settings += [f"clientPort={port}", f"clientPortAddress={HOST}", "admin.enableServer=false"]
            settings += ["4lw.commands.whitelist=srvr,mntr", *ensemble]
            (home / "zoo.cfg").write_text("\n".join(settings) + "\n")
            (home / "log4j.properties").write_text("log4j.rootLogger=OFF\n")
            path = ":".join(
                [str(home), *(f"{java}/{jar}.jar" for jar in ("zookeeper", "slf4j-log4j12", "log4j-1.2"))]
            )
            main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
            options = [*self.java_options, "-Dzookeeper.jmx.log4j.disable=true"]
            self.run(str(port), ["java", *options, "-cp", path, main, home / "zoo.cfg"])
        self.wait_for_ports()
        time.sleep(5)


class Redis(Cluster):
    name = "redis"
    base = 26400

    def start(self) -> None:
        for port in self.ports():
            home = self.directory / str(port)
            home.mkdir()
            command = ["redis-server", "--port", str(port), "--bind", HOST, "--dir", str(home), "--save", ""]
            command += ["--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"]
            if port != self.base:
                command += ["--replicaof", f"{HOST} {self.base}"]
            self.run(str(port), command)
        self.wait_for_ports()
        time.sleep(3)


PEERS = [Etcd, ZooKeeper, Redis]


@cache
def require_etcd() -> None:
    """Puts the etcd of the tests first in PATH. KV_TEST_ETCD names the directory of another one."""
    found = subprocess.run([ROOT / "scripts/debian-etcd", "programs"], stdout=subprocess.PIPE, text=True, check=False)
    if found.returncode:
        sys.exit("bench: etcd could not be installed")
    os.environ["PATH"] = f"{found.stdout.strip()}:{os.environ['PATH']}"


@cache
def etcd_version() -> str:
    return subprocess.check_output(["etcd", "--version"], text=True).split()[2]


def install_peers() -> None:
    """Installs Debian's packages of Redis and ZooKeeper, where something is missing."""
    needed = {"redis-server": "redis-server", "java": "default-jre-headless"}
    missing = [package for command, package in needed.items() if not shutil.which(command)]
    jars = {
        "zookeeper": "libzookeeper-java",
        "log4j-1.2": "liblog4j1.2-java",
        "slf4j-log4j12": "libslf4j-java",
    }
    install(missing + [package for jar, package in jars.items() if not Path(f"/usr/share/java/{jar}.jar").exists()])


def install(packages: list[str]) -> None:
    if packages:
        print(f"installing {' '.join(packages)}", file=sys.stderr)
        subprocess.run(["apt-get", "-q", "update"], check=True, stdout=subprocess.DEVNULL)
        command = ["apt-get", "-q", "-y", "install", "--no-install-recommends", *packages]
        # Without RUNLEVEL, Debian starts the servers that it installs.
        environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive", "RUNLEVEL": "1"}
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, env=environment)
