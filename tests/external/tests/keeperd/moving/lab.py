"""Servers that run as Apache ZooKeeper or as keeperd, on the same zoo.cfg."""

import hashlib
import signal
import socket
import subprocess
import time

from kazoo.client import KazooClient
from kazoo.security import make_digest_acl_credential

PATIENCE = 180
SUPER = ("super", "a-test-password")


def wait_until(what, condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.02)


def connect(servers):
    """A super user whose session outlasts the test."""
    client = KazooClient(
        ",".join(server.address for server in servers),
        timeout=1800,
        auth_data=[("digest", ":".join(SUPER))],
        connection_retry={"max_tries": -1, "max_delay": 0.3},
    )
    client.start(PATIENCE)
    return client


class Lab:
    """Hands out ports and directories, and ends all processes."""

    def __init__(self, keeperd, class_path, directory, ports):
        self.keeperd, self.class_path, self.directory = keeperd, class_path, directory
        self.ports = iter(ports)
        self.servers = []

    def ensemble(self, voters, observers=0, is_dynamic=False):
        roles = ["participant"] * voters + ["observer"] * observers
        servers = [Server(self, number) for number in range(1, len(roles) + 1)]
        members = "".join(
            f"server.{server.number}=127.0.0.1:{next(self.ports)}:{next(self.ports)}:{role};{server.address}\n"
            for server, role in zip(servers, roles, strict=True)
        )
        for server in servers:
            server.configure(members, is_dynamic)
        self.servers += servers
        return servers

    def close(self):
        for server in self.servers:
            server.stop(signal.SIGKILL)


class Server:
    def __init__(self, lab, number):
        self.lab, self.number, self.port = lab, number, next(lab.ports)
        self.address = f"127.0.0.1:{self.port}"
        self.home = lab.directory / str(self.port)
        self.data, self.config, self.output = self.home / "data", self.home / "zoo.cfg", self.home / "output"
        self.process = None
        self.data.mkdir(parents=True)
        self.output.touch()
        (self.data / "myid").write_text(f"{number}\n")

    def configure(self, members, is_dynamic):
        """The servers differ in their compression, and in the place of their logs."""
        if is_dynamic:
            (self.home / "zoo.cfg.dynamic").write_text(members)
            members = f"reconfigEnabled=true\ndynamicConfigFile={self.home}/zoo.cfg.dynamic\n"
        settings = {
            "dataDir": self.data,
            "dataLogDir": self.home / "logs" if self.number % 2 else self.data,
            "snapshot.compression.method": ["snappy", "", "gz"][self.number % 3],
            "tickTime": 2000,
            "initLimit": 60,
            "syncLimit": 60,
            "maxSessionTimeout": 1_800_000,
            "snapCount": 2000,
            "preAllocSize": 4096,
            "extendedTypesEnabled": "true",
            "admin.enableServer": "false",
            "DigestAuthenticationProvider.superDigest": make_digest_acl_credential(*SUPER),
        }
        self.config.write_text("".join(f"{key}={value}\n" for key, value in settings.items()) + members)

    def start_zookeeper(self):
        options = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dzookeeper.jmx.log4j.disable=true"]
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        self.start(["java", *options, "-cp", self.lab.class_path, main, self.config])

    def keeper_command(self):
        return [self.lab.keeperd, "--config", self.config, "--container-check-interval=100ms"]

    def start_keeper(self):
        self.start(self.keeper_command())

    def refusal(self):
        ended = subprocess.run(self.keeper_command(), capture_output=True, text=True, timeout=PATIENCE, check=False)
        assert ended.returncode == 1, ended
        return ended.stderr.splitlines()[-1]

    def start(self, command):
        with self.output.open("w") as output:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def stop(self, how=signal.SIGTERM):
        if self.process:
            self.process.send_signal(how)
            self.process.wait()

    def mode(self):
        assert self.process.poll() is None, f"{self.address} has exited"
        try:
            with socket.create_connection(("127.0.0.1", self.port), 5) as stream:
                stream.sendall(b"srvr")
                return stream.makefile().read().partition("Mode: ")[2].partition("\n")[0]
        except OSError:
            return ""

    def serves(self):
        return self.mode() in ("leader", "follower", "observer", "standalone")

    def wait_for_line(self, words):
        wait_until(f"{self.address} logs {words!r}", lambda: words in self.output.read_text())

    def files(self):
        """The state of ZooKeeper's files."""
        paths = [*self.home.glob("*/version-2/*"), *self.home.glob("zoo.cfg*")]
        return {path: (path.stat().st_mtime_ns, hashlib.sha256(path.read_bytes()).digest()) for path in paths}
