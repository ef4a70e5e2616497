"""A cluster of RabbitMQ with quorum queues, and a publisher for them."""

import os
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

from pika import frame, spec
from systems import HOST, Cluster

BINARIES = Path("/usr/lib/rabbitmq/bin")
CHANNEL = 1
QUEUE = "full"


class RabbitMq(Cluster):
    """Three nodes from Debian's package."""

    name = "rabbitmq"
    base = 26700
    # The nodes find each other's ports here.
    names_port = 26790

    def start(self) -> None:
        self.run("names", ["epmd", "-address", HOST, "-port", str(self.names_port)])
        nodes = [f"bench{port}@localhost" for port in self.ports()]
        discovery = ["cluster_formation.peer_discovery_backend = classic_config"]
        discovery += [
            f"cluster_formation.classic_config.nodes.{i} = {node}" for i, node in enumerate(nodes, 1)
        ]
        for port, node in zip(self.ports(), nodes, strict=True):
            home = self.directory / str(port)
            home.mkdir()
            (home / "plugins").write_text("[].\n")
            (home / "rabbitmq.conf").write_text(
                "\n".join([f"listeners.tcp.1 = {HOST}:{port}", *discovery]) + "\n"
            )
            self.run(str(port), ["env", *self.settings(home, node, port), BINARIES / "rabbitmq-server"])
        self.wait_for_ports()
        self.wait_for_cluster(nodes[0])

    def settings(self, home: Path, node: str, port: int) -> list[str]:
        places = {
            # The nodes share the Erlang cookie that the first one writes here.
            "HOME": self.directory,
            "ERL_EPMD_PORT": self.names_port,
            "RABBITMQ_NODENAME": node,
            "RABBITMQ_DIST_PORT": port + 40,
            "RABBITMQ_CONFIG_FILE": home / "rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": home / "plugins",
            "RABBITMQ_MNESIA_BASE": home / "data",
            "RABBITMQ_LOG_BASE": home / "log",
            "RABBITMQ_PID_FILE": home / "pid",
        }
        return [f"{name}={value}" for name, value in places.items()]

    def wait_for_cluster(self, node: str) -> None:
        """A queue has replicas only on the nodes that are present at its creation."""
        command = [str(BINARIES / "rabbitmqctl"), "-n", node, "await_online_nodes", str(self.nodes)]
        environment = {**os.environ, "HOME": str(self.directory), "ERL_EPMD_PORT": str(self.names_port)}
        done = subprocess.run(command, capture_output=True, text=True, env=environment, check=False)
        if done.returncode != 0:
            sys.exit(f"bench: the nodes of RabbitMQ do not find each other: {done.stdout}{done.stderr}")


class Publisher:
    """A connection with confirms. Its frames are made once, so that the load costs next to nothing."""

    def __init__(self, port: int, record: bytes) -> None:
        self.stream = socket.create_connection((HOST, port))
        self.received = b""
        self.sent = 0
        self.stream.sendall(frame.ProtocolHeader().marshal())
        self.expect(spec.Connection.Start)
        self.tell(spec.Connection.StartOk({}, "PLAIN", "\0guest\0guest", "en_US"), 0)
        tuned = self.expect(spec.Connection.Tune)
        self.tell(spec.Connection.TuneOk(tuned.channel_max, tuned.frame_max, 0), 0)
        self.tell(spec.Connection.Open("/"), 0)
        self.expect(spec.Connection.OpenOk)
        self.tell(spec.Channel.Open())
        self.expect(spec.Channel.OpenOk)
        arguments = {"x-queue-type": "quorum"}
        self.tell(spec.Queue.Declare(queue=QUEUE, durable=True, arguments=arguments))
        self.expect(spec.Queue.DeclareOk)
        self.tell(spec.Confirm.Select())
        self.expect(spec.Confirm.SelectOk)
        parts = [
            frame.Method(CHANNEL, spec.Basic.Publish(exchange="", routing_key=QUEUE)),
            frame.Header(CHANNEL, len(record), spec.BasicProperties(delivery_mode=2)),
            frame.Body(CHANNEL, record),
        ]
        self.publish_one = b"".join(part.marshal() for part in parts)

    def tell(self, method: Any, channel: int = CHANNEL) -> None:
        self.stream.sendall(frame.Method(channel, method).marshal())

    def next_frame(self) -> Any:
        while True:
            used, found = frame.decode_frame(self.received)
            if found is not None:
                self.received = self.received[used:]
                return found
            data = self.stream.recv(1 << 16)
            if not data:
                raise ConnectionError("RabbitMQ has closed the connection")
            self.received += data

    def expect(self, method: type) -> Any:
        found = self.next_frame()
        if not isinstance(found, frame.Method) or not isinstance(found.method, method):
            raise ConnectionError(f"RabbitMQ answers {found}, not {method}")
        return found.method

    def publish(self, count: int) -> None:
        """Sends a number of messages, and waits until all are confirmed."""
        self.stream.sendall(self.publish_one * count)
        waiting = set(range(self.sent + 1, self.sent + count + 1))
        self.sent += count
        while waiting:
            ack = self.expect(spec.Basic.Ack)
            last = ack.delivery_tag
            waiting -= {tag for tag in waiting if tag <= last} if ack.multiple else {last}
